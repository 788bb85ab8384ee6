//! Compares two values of a record field by field. Each field has a rule: a function in this file,
//! or one of the same shape.

use std::collections::BTreeSet;

use super::Effect;

/// Most entries of a set that one difference names.
const NAMED_MAX: usize = 20;

/// The differences of one record.
pub(super) type Found = Vec<(Effect, String)>;

/// A record, or a part of one, whose fields all have a rule.
pub(super) trait Compare {
    /// Adds the differences between the restored value and another one.
    fn compare(&self, other: &Self, found: &mut Found);
}

/// Implements [`Compare`]. It does not compile unless every field is named. A difference is called
/// after its field, or after the text that follows the rule.
macro_rules! compared {
    ($($record:ident { $($($field:ident)|+: $rule:ident $($label:literal)?),* $(,)? })*) => {$(
        impl Compare for $record {
            fn compare(&self, other: &Self, found: &mut Found) {
                let Self { $($($field),+),* } = self;
                $(
                    let label: &[&str] = &[$($label)?];
                    $($rule(
                        found,
                        label.first().unwrap_or(&stringify!($field)),
                        $field,
                        &other.$field,
                    );)+
                )*
            }
        }
    )*};
}
pub(super) use compared;

/// The field is irrelevant: an id, a counter, a timestamp, or derived from a field that is
/// compared.
pub(super) fn ignored<T>(_: &mut Found, _: &str, _: &T, _: &T) {}

/// The field decides who has access, or how something is protected.
pub(super) fn access<T: PartialEq>(found: &mut Found, name: &str, ours: &T, theirs: &T) {
    found.extend((ours != theirs).then(|| (Effect::Access, changed(name))));
}

/// The field has no effect on access.
pub(super) fn other<T: PartialEq>(found: &mut Found, name: &str, ours: &T, theirs: &T) {
    found.extend((ours != theirs).then(|| (Effect::Other, changed(name))));
}

/// The field's own fields have rules.
pub(super) fn nested<T: Compare>(found: &mut Found, _: &str, ours: &T, theirs: &T) {
    ours.compare(theirs, found);
}

/// As [`nested`], for a field that can be absent.
pub(super) fn optional<T: Compare>(
    found: &mut Found,
    name: &str,
    ours: &Option<T>,
    theirs: &Option<T>,
) {
    match (ours, theirs) {
        (Some(ours), Some(theirs)) => ours.compare(theirs, found),
        _ => access(found, name, &ours.is_some(), &theirs.is_some()),
    }
}

impl<T: Compare> Compare for Box<T> {
    fn compare(&self, other: &Self, found: &mut Found) {
        (**self).compare(other, found);
    }
}

/// Names the entries that only one of two sets has. `lacking` is the effect of a missing entry.
pub(super) fn entries(
    found: &mut Found,
    name: &str,
    lacking: Effect,
    sets: [impl Iterator<Item = String>; 2],
) {
    let [ours, theirs] = sets.map(BTreeSet::from_iter);
    for (effect, verb, set, without) in
        [(Effect::Access, "has again", &ours, &theirs), (lacking, "lacks", &theirs, &ours)]
    {
        let mut only: Vec<_> = set.difference(without).cloned().collect();
        if only.len() > NAMED_MAX {
            let more = only.drain(NAMED_MAX..).count();
            only.push(format!("and {more} more"));
        }
        if !only.is_empty() {
            found.push((effect, format!("{name}: {verb} {}", only.join(", "))));
        }
    }
}

fn changed(name: &str) -> String {
    format!("its {} changed", name.replace('_', " "))
}
