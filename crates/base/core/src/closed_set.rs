//! Enums whose variants have a stored number and a public name.

/// Gives an enum its stored number, its written name and the checked ways back.
macro_rules! closed_set {
    (
        $(#[$doc:meta])* $name:ident, $what:literal,
        { $($(#[$vdoc:meta])* $variant:ident = $number:literal, $text:literal;)+ }
    ) => {
        $(#[$doc])*
        #[derive(
            Clone,
            Copy,
            Debug,
            PartialEq,
            Eq,
            PartialOrd,
            Ord,
            Hash,
            minicbor::Encode,
            minicbor::Decode
        )]
        #[cbor(index_only)]
        pub enum $name {
            $($(#[$vdoc])* #[n($number)] $variant = $number,)+
        }

        impl $name {
            /// All members, in the order of their stored numbers.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)+];

            /// Returns the name as clients write it.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)+ }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl std::str::FromStr for $name {
            type Err = $crate::closed_set::UnknownName;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                Self::ALL
                    .iter()
                    .copied()
                    .find(|member| member.as_str() == text)
                    .ok_or_else(|| {
                        $crate::closed_set::UnknownName::new(
                            $what,
                            text,
                            Self::ALL.iter().map(|m| m.as_str()),
                        )
                    })
            }
        }
    };
}
pub(crate) use closed_set;

/// A text that names no member of a closed set.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not a valid {what}; possible values: {known}")]
pub struct UnknownName {
    what: &'static str,
    text: String,
    known: String,
}

impl UnknownName {
    /// Longest part of the wrong text that is repeated to its sender, in characters.
    const TEXT_MAX: usize = 64;

    pub(crate) fn new(
        what: &'static str,
        text: &str,
        known: impl Iterator<Item = &'static str>,
    ) -> Self {
        let text = text.chars().take(Self::TEXT_MAX).collect();
        Self { what, text, known: known.collect::<Vec<_>>().join(", ") }
    }
}
