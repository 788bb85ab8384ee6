//! The private DNS name of an instance: `{instance-id}.cryptoservice.kms.<domain>`.

use crate::id::InstanceId;

const LABEL: &str = "cryptoservice";

/// Returns the DNS zone of a cluster's domain. A domain that starts with `kms.`, as the default
/// does, gets no second one.
#[must_use]
pub fn zone(domain: &str) -> String {
    let domain = domain.trim_matches('.').to_ascii_lowercase();
    let zone = format!("{LABEL}.kms.{}", domain.strip_prefix("kms.").unwrap_or(&domain));
    zone.trim_end_matches('.').to_owned()
}

/// Returns the name of an instance.
#[must_use]
pub fn name(instance: InstanceId, domain: &str) -> String {
    format!("{instance}.{}", zone(domain))
}

/// Returns the instance that a host name stands for, in any domain.
#[must_use]
pub fn instance_of(host: &str) -> Option<InstanceId> {
    let mut labels = host.split('.');
    let id = labels.next()?.to_ascii_lowercase().parse().ok()?;
    labels.next()?.eq_ignore_ascii_case(LABEL).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_reads_back_in_any_case() {
        let id = InstanceId::from_bytes([0xab; 16]);
        assert_eq!(name(id, "kms.internal"), format!("{id}.cryptoservice.kms.internal"));
        assert_eq!(name(id, "Example.com."), format!("{id}.cryptoservice.kms.example.com"));
        assert_eq!(instance_of(&name(id, "example.com").to_uppercase()), Some(id));
        for other in [
            "",
            "localhost",
            &id.to_string(),
            &format!("{id}.example.com"),
            "main.cryptoservice.kms.internal",
        ] {
            assert_eq!(instance_of(other), None, "{other}");
        }
    }
}
