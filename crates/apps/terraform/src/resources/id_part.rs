//! A caller or group as one part of a resource's id. A group's name may contain `/`.

pub(super) fn escape(name: &str) -> String {
    name.replace('%', "%25").replace('/', "%2F")
}

pub(super) fn unescape(part: &str) -> String {
    part.replace("%2F", "/").replace("%25", "%")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_survives_in_one_part() {
        for name in ["ann", "group:sso:/eng/pay", "group:sso:%2F%25/", "group:sso:%252F"] {
            assert!(!escape(name).contains('/'));
            assert_eq!(unescape(&escape(name)), name);
        }
    }
}
