//! The language of a request.

use http::{HeaderMap, header};

/// Set by the switch in `console.js`.
const COOKIE: &str = "twinkeep-language=";
/// Entries of `Accept-Language` that are read.
const RANGES_MAX: usize = 32;

tokio::task_local!(static CURRENT: Language);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Language {
    #[default]
    English,
    Chinese,
}

impl Language {
    pub(crate) const ALL: [Self; 2] = [Self::English, Self::Chinese];

    /// Returns the language of the switch, or else the one that the browser prefers.
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let text = |name| {
            String::from_utf8_lossy(headers.get(name).map_or(&[][..], |value| value.as_bytes()))
        };
        text(header::COOKIE)
            .split(';')
            .find_map(|cookie| Self::tagged(cookie.trim().strip_prefix(COOKIE)?))
            .or_else(|| Self::preferred(&text(header::ACCEPT_LANGUAGE)))
            .unwrap_or_default()
    }

    /// Reads `Accept-Language` (RFC 9110, 12.5.4). The first of equal weights wins.
    pub(crate) fn preferred(ranges: &str) -> Option<Self> {
        let weighted = ranges.split(',').take(RANGES_MAX).filter_map(|range| {
            let (tag, weight) = range.split_once(';').unwrap_or((range, "q=1"));
            let weight: f32 = weight.split_once('=')?.1.trim().parse().ok()?;
            (weight > 0.0).then_some((Self::tagged(tag)?, weight))
        });
        weighted.min_by(|a, b| b.1.total_cmp(&a.1)).map(|(language, _)| language)
    }

    fn tagged(tag: &str) -> Option<Self> {
        let primary = tag.trim().split('-').next()?;
        Self::ALL.into_iter().find(|language| language.tag()[..2].eq_ignore_ascii_case(primary))
    }

    /// English outside `scope`.
    pub(crate) fn current() -> Self {
        CURRENT.try_with(|language| *language).unwrap_or_default()
    }

    /// Makes this the language of every `t!` in `work`.
    pub(crate) fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, work)
    }

    pub(crate) const fn tag(self) -> &'static str {
        match self {
            Self::English => "en",
            Self::Chinese => "zh-CN",
        }
    }

    /// Returns the language's own name for itself.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::English => "English",
            Self::Chinese => "简体中文",
        }
    }
}
