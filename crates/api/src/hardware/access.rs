//! The fields of ConnectHsm, checked before any HSM hears of them.

use twinkeep_core::hsm::{Access, Site, USER_DEFAULT, reserve_addresses};
use twinkeep_core::name::{VswitchName, ZoneName};
use twinkeep_core::outcome::Refusal;
use twinkeep_core::record::{InstanceRecord, NodeRecord, Record as _, Wear};
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_envelope::SecretBytes;
use twinkeep_pki::{SecurityDomain, pem};
use twinkeep_proto::v1;

use crate::error::{CallError, Invalid};
use crate::field;
use crate::limits::check;
use crate::ports::Ports;

const USER_BYTES_MAX: usize = 64;
const PASSWORD_BYTES_MAX: usize = 256;
const CERTIFICATE_BYTES_MAX: usize = 16 << 10;
/// Each is a process and its sessions, on every node of the zone.
const ENDPOINTS_MAX: usize = 4;
/// Less would fill an HSM with versions.
const ROTATE_AFTER_MIN: u64 = 1000;

pub(super) fn password(request: &v1::ConnectHsmRequest) -> Result<SecretBytes, CallError> {
    let way_out = "give that of the HSM's user";
    if request.password.is_empty() {
        return Err(Invalid::Missing { field: "password", way_out }.into());
    }
    check("password", request.password.len(), PASSWORD_BYTES_MAX, way_out)?;
    Ok(SecretBytes::copy_of(request.password.as_bytes()))
}

/// Returns what the request says, and for the rest what the instance had before.
pub(super) fn access(
    ports: &Ports,
    instance: &InstanceRecord,
    request: &v1::ConnectHsmRequest,
) -> Result<Access, CallError> {
    let first = || Access {
        sites: Vec::new(),
        user: USER_DEFAULT.to_owned(),
        security_domain: Vec::new(),
        rotate_after: Wear::ROTATE_AFTER_MAX,
    };
    let mut access = instance.hsm.as_ref().map_or_else(first, |hsm| hsm.access.clone());
    let view = ports.control.view();
    let nodes = NodeRecord::all(&*view)?;
    if !request.zones.is_empty() {
        access.sites =
            request.zones.iter().map(|zone| site(zone, &nodes)).collect::<Result<_, _>>()?;
    }
    reserve_addresses(&mut access.sites, instance.id, &nodes, &InstanceRecord::all(&*view)?)?;
    if !request.user.is_empty() {
        access.user = user(&request.user)?;
    }
    if !request.security_domain_pem.is_empty() || instance.hsm.is_none() {
        access.security_domain =
            security_domain(&request.security_domain_pem, ports.clock.unix_ms() / 1000)?;
    }
    match request.rotate_after {
        0 => {}
        number @ ROTATE_AFTER_MIN..=Wear::ROTATE_AFTER_MAX => access.rotate_after = number,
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

fn site(asked: &v1::HsmZone, nodes: &[NodeRecord]) -> Result<Site, CallError> {
    let zone = field::parse("zones.zone", &asked.zone)?;
    let vswitch = match asked.vswitch.as_str() {
        "" => only_vswitch(&zone, nodes)?,
        named => field::parse("zones.vswitch", named)?,
    };
    let (field, way_out) =
        ("zones.endpoints", "name 1 to 4 files of the nodes' hsm.endpoints-dir, without `.toml`");
    if asked.endpoints.is_empty() {
        return Err(Invalid::Missing { field, way_out }.into());
    }
    check(field, asked.endpoints.len(), ENDPOINTS_MAX, way_out)?;
    let endpoints =
        asked.endpoints.iter().map(|name| field::parse(field, name)).collect::<Result<_, _>>()?;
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
            way_out: "the zone has several: name one",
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
    let (field, way_out) =
        ("security_domain_pem", "give the root certificate of the HSM cluster's owner, in PEM");
    let unfit = |what: &str| Invalid::Text { field, problem: format!("{what}; {way_out}") };
    check(field, text.len(), CERTIFICATE_BYTES_MAX, way_out)?;
    let certificates = pem::read_certificates(text.as_bytes()).unwrap_or_default();
    let [der] = &certificates[..] else {
        return Err(unfit(&format!("holds {} certificates, not one", certificates.len())).into());
    };
    let domain = SecurityDomain::of(der).map_err(|error| unfit(&error.to_string()))?;
    if !(domain.not_before_unix..=domain.not_after_unix).contains(&now_unix) {
        return Err(
            unfit(&format!("the certificate of `{}` is not valid now", domain.subject)).into()
        );
    }
    Ok(der.to_vec())
}
