//! Validates the fields of ConnectHsm and AssignHsm before anything is sent to an HSM.

use twinkeep_core::hsm::{Access, Assignment, Site, USER_DEFAULT};
use twinkeep_core::name::{VswitchName, ZoneName};
use twinkeep_core::outcome::Refusal;
use twinkeep_core::record::{InstanceRecord, NodeRecord, Record as _, UsageCounter};
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_envelope::SecretBytes;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::ports::Ports;
use twinkeep_pki::{SecurityDomain, pem};
use twinkeep_proto::v1;

const USER_BYTES_MAX: usize = 64;
const PASSWORD_BYTES_MAX: usize = 256;
const CERTIFICATE_BYTES_MAX: usize = 16 << 10;
/// Each is a process and its sessions, on every node of the zone.
const ENDPOINTS_MAX: usize = 4;
/// Less would fill an HSM with versions.
const ROTATE_AFTER_MIN: u64 = 1000;

pub(super) fn password(password: &str) -> Result<SecretBytes, CallError> {
    let hint = "provide the HSM user's password";
    if password.is_empty() {
        return Err(Invalid::Missing { field: "password", hint }.into());
    }
    check("password", password.len(), PASSWORD_BYTES_MAX, hint)?;
    Ok(SecretBytes::copy_of(password.as_bytes()))
}

/// Returns the sites and user of an AssignHsm request.
pub(super) fn assignment(
    ports: &Ports,
    instance: &InstanceRecord,
    request: &v1::AssignHsmRequest,
) -> Result<Assignment, CallError> {
    let nodes = NodeRecord::all(&*ports.control.view())?;
    let sites = sites(&request.zones, instance, &nodes)?;
    // Checks the zones and vSwitches. Addresses are reserved only by a connection.
    instance.reserve_sites(&mut sites.clone(), &nodes, &[])?;
    let user = user(if request.user.is_empty() { USER_DEFAULT } else { &request.user })?;
    Ok(Assignment { sites, user })
}

/// Returns the request's settings, with the instance's previous ones for omitted fields.
pub(super) fn access(
    ports: &Ports,
    instance: &InstanceRecord,
    request: &v1::ConnectHsmRequest,
) -> Result<Access, CallError> {
    let assigned = instance.assigned_hsm().filter(|assigned| !assigned.sites.is_empty());
    let first = || Access {
        sites: assigned.as_ref().map(|assigned| assigned.sites.clone()).unwrap_or_default(),
        user: assigned.as_ref().map_or(USER_DEFAULT, |assigned| assigned.user.as_str()).to_owned(),
        security_domain: Vec::new(),
        rotate_after: UsageCounter::ROTATE_AFTER_MAX,
    };
    let mut access = instance.hsm.as_ref().map_or_else(first, |hsm| hsm.access.clone());
    let view = ports.control.view();
    let nodes = NodeRecord::all(&*view)?;
    if !request.zones.is_empty() {
        access.sites = sites(&request.zones, instance, &nodes)?;
    }
    let held = instance.addresses_to_avoid(&*view, &nodes)?;
    instance.reserve_sites(&mut access.sites, &nodes, &held)?;
    if !request.user.is_empty() {
        access.user = user(&request.user)?;
    }
    if !request.security_domain_pem.is_empty() || instance.hsm.is_none() {
        access.security_domain =
            security_domain(&request.security_domain_pem, ports.clock.unix_ms() / 1000)?;
    }
    match request.rotate_after {
        0 => {}
        number @ ROTATE_AFTER_MIN..=UsageCounter::ROTATE_AFTER_MAX => access.rotate_after = number,
        number => {
            return Err(Invalid::OutOfRange {
                field: "rotate_after",
                number,
                range: "give 1000 to 1073741824",
            }
            .into());
        }
    }
    Ok(access)
}

fn sites(
    zones: &[v1::HsmZone],
    instance: &InstanceRecord,
    nodes: &[NodeRecord],
) -> Result<Vec<Site>, CallError> {
    zones.iter().map(|zone| site(zone, instance, nodes)).collect()
}

fn site(
    requested: &v1::HsmZone,
    instance: &InstanceRecord,
    nodes: &[NodeRecord],
) -> Result<Site, CallError> {
    let zone = field::parse("zones.zone", &requested.zone)?;
    let placed = instance.settings.placement.as_ref().and_then(|placement| placement.subnet(&zone));
    let vswitch = match (requested.vswitch.as_str(), placed) {
        ("", None) => only_vswitch(&zone, nodes)?,
        (named, None) => field::parse("zones.vswitch", named)?,
        (named, Some(subnet)) if named.is_empty() || named == subnet.vswitch.as_str() => {
            subnet.vswitch.clone()
        }
        (_, Some(subnet)) => {
            let problem =
                format!("the instance is enabled in {} there; leave it empty", subnet.vswitch);
            return Err(Invalid::Text { field: "zones.vswitch", problem }.into());
        }
    };
    let (field, hint) = (
        "zones.endpoints",
        "specify 1 to 4 files from the nodes' hsm.endpoints-dir, without `.toml`",
    );
    if requested.endpoints.is_empty() {
        return Err(Invalid::Missing { field, hint }.into());
    }
    check(field, requested.endpoints.len(), ENDPOINTS_MAX, hint)?;
    let endpoints = requested
        .endpoints
        .iter()
        .map(|name| field::parse(field, name))
        .collect::<Result<_, _>>()?;
    Ok(Site { zone, vswitch, endpoints, addresses: Vec::new() })
}

fn only_vswitch(zone: &ZoneName, nodes: &[NodeRecord]) -> Result<VswitchName, CallError> {
    let serves_there = |node: &&NodeRecord| {
        node.role == NodeRole::Data
            && node.standing != Standing::Removed
            && node.placement.zone == *zone
    };
    let mut vswitches = nodes.iter().filter(serves_there).map(|node| &node.placement.vswitch);
    let first = vswitches.next().ok_or_else(|| Refusal::NoDataZone(zone.clone()))?;
    if vswitches.any(|other| other != first) {
        return Err(Invalid::Missing {
            field: "zones.vswitch",
            hint: "the zone has several; specify one",
        }
        .into());
    }
    Ok(first.clone())
}

fn user(name: &str) -> Result<String, Invalid> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_plain && name.len() <= USER_BYTES_MAX {
        return Ok(name.to_owned());
    }
    Err(Invalid::Text {
        field: "user",
        problem: format!("give at most {USER_BYTES_MAX} letters, digits, `-` and `_`"),
    })
}

fn security_domain(text: &str, now_unix: u64) -> Result<Vec<u8>, CallError> {
    let (field, hint) =
        ("security_domain_pem", "give the root certificate of the HSM cluster's owner, in PEM");
    let unfit = |what: &str| Invalid::Text { field, problem: format!("{what}; {hint}") };
    check(field, text.len(), CERTIFICATE_BYTES_MAX, hint)?;
    let certificates = match pem::read_certificates(text.as_bytes()) {
        Err(pem::NotPem::Missing(_)) => Vec::new(),
        read => read.map_err(|form| unfit(&form.to_string()))?,
    };
    let [der] = &certificates[..] else {
        return Err(
            unfit(&format!("contains {} certificates, expected one", certificates.len())).into()
        );
    };
    let domain = SecurityDomain::of(der).map_err(|error| unfit(&error.to_string()))?;
    if !(domain.not_before_unix..=domain.not_after_unix).contains(&now_unix) {
        return Err(
            unfit(&format!("the certificate of `{}` is not valid now", domain.subject)).into()
        );
    }
    Ok(der.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Generated by OpenSSL. The expected values are from
    /// `openssl x509 -dates -fingerprint -sha256`.
    const ROOT: &str = "\
-----BEGIN CERTIFICATE-----
MIIBPDCB76ADAgECAhR4leetKBZJCFhk+Y5ojlnvRod/DjAFBgMrZXAwFDESMBAG
A1UEAwwJSFNNIG93bmVyMB4XDTI2MTIyODA4MjMzMloXDTI2MTIyOTA4MjMzMlow
FDESMBAGA1UEAwwJSFNNIG93bmVyMCowBQYDK2VwAyEAo5109X9s75vBmKWA+vTC
bIznAVP9YbHBAEPakbTFNJCjUzBRMB0GA1UdDgQWBBRsqTMWls9RA1roAJpXf4lp
Ld5N3DAfBgNVHSMEGDAWgBRsqTMWls9RA1roAJpXf4lpLd5N3DAPBgNVHRMBAf8E
BTADAQH/MAUGAytlcANBAHlQ6+wCz4Ztb+gDYpD9ma1brjZgI2k6SnLiwLz74V4s
h1H5htMcjjLozAPwQfDqd4oS2/d8d06RXBfoxxfXqg8=
-----END CERTIFICATE-----
";
    const FROM_UNIX: u64 = 1_798_446_212;
    const UNTIL_UNIX: u64 = 1_798_532_612;

    #[test]
    fn security_domain_is_shown_as_openssl_shows_it() {
        let shown = SecurityDomain::of(&security_domain(ROOT, FROM_UNIX).unwrap()).unwrap();
        assert_eq!((&*shown.subject, shown.not_after_unix), ("CN=HSM owner", UNTIL_UNIX));
        assert_eq!(
            shown.fingerprint,
            "99:93:D5:F4:EB:81:04:DF:31:5A:E3:40:51:61:35:42:88:B9:A7:AB:5C:84:6D:DE:E1:73:B9:ED:\
             E1:FE:F7:24"
        );
    }

    #[test]
    fn security_domain_is_one_certificate_that_is_valid_now() {
        security_domain(ROOT, UNTIL_UNIX).unwrap();
        for (text, now, problem) in [
            (ROOT, FROM_UNIX - 1, "not valid now"),
            (ROOT, UNTIL_UNIX + 1, "not valid now"),
            ("garbage", FROM_UNIX, "0 certificates"),
            (&ROOT.repeat(2), FROM_UNIX, "2 certificates"),
            (&ROOT.replace('\n', " "), FROM_UNIX, "on one line"),
        ] {
            let said = security_domain(text, now).unwrap_err().to_string();
            assert!(said.contains(problem) && said.contains("security_domain_pem"), "{said}");
        }
    }
}
