//! Rules that name the approvers and the login proofs that differ. A restore makes removed ones
//! work again, so the operator must know which to remove.

use twinkeep_core::approvals::Approver;
use twinkeep_core::credential::Rule;
use twinkeep_core::id::hex_into;
use twinkeep_core::login::{JwtRole, Method};

use super::Effect;
use super::compare::{Found, access, entries};

/// Bytes of an approver's public key that are shown, to tell a replaced key from the earlier one.
const KEY_BYTES_SHOWN: usize = 4;

pub(super) fn people(found: &mut Found, name: &str, ours: &[Approver], theirs: &[Approver]) {
    let text = |Approver { caller, key }: &Approver| {
        let mut start = String::new();
        hex_into(&mut start, &key[..KEY_BYTES_SHOWN]);
        format!("{caller} (key {start}...)")
    };
    described(found, name, [ours, theirs], |all| all.iter().map(text).collect());
}

pub(super) fn texts(found: &mut Found, name: &str, ours: &[String], theirs: &[String]) {
    described(found, name, [ours, theirs], <[String]>::to_vec);
}

pub(super) fn issuer_rules(found: &mut Found, name: &str, ours: &[Rule], theirs: &[Rule]) {
    let text = |Rule { claims, caller, default_instance }: &Rule| {
        let claims = claims.iter().map(|(claim, glob)| format!("{claim}={}", glob.as_str()));
        let place = default_instance.map(|id| format!(" in {id}")).unwrap_or_default();
        format!("{} as caller {caller}{place}", Vec::from_iter(claims).join(" and "))
    };
    described(found, name, [ours, theirs], |all| all.iter().map(text).collect());
}

pub(super) fn proofs(found: &mut Found, name: &str, ours: &Method, theirs: &Method) {
    // Not named, because a role id is half of a login.
    if let (Method::AppRole(ours), Method::AppRole(theirs)) = (ours, theirs) {
        access(found, "role id", &ours.role_id, &theirs.role_id);
        access(found, "secret ids' lifetime", &ours.secret_ttl_s, &theirs.secret_ttl_s);
        access(found, "secret ids' number of uses", &ours.secret_uses, &theirs.secret_uses);
        if ours.secret_cidrs == theirs.secret_cidrs {
            return;
        }
    }
    described(found, name, [ours, theirs], accepted);
}

fn accepted(method: &Method) -> Vec<String> {
    match method {
        Method::AppRole(role) if role.secret_cidrs.is_empty() => {
            vec!["secret ids from anywhere".to_owned()]
        }
        Method::AppRole(role) => {
            role.secret_cidrs.iter().map(|range| format!("secret ids from {range}")).collect()
        }
        Method::Jwt(JwtRole { issuer, audiences, claims, expires_with_jwt, max_age_s }) => {
            let mut all = vec![format!("issuer {issuer}")];
            all.extend(audiences.iter().map(|audience| format!("audience {audience}")));
            all.extend(expires_with_jwt.then(|| "tokens that expire with the JWT".to_owned()));
            all.extend((*max_age_s != 0).then(|| format!("a maximum age of {max_age_s} s")));
            for (claim, globs) in claims {
                all.extend(globs.iter().map(|glob| format!("claim {claim}={}", glob.as_str())));
            }
            all
        }
        Method::Callers(callers) => callers.iter().map(|one| format!("caller {one}")).collect(),
    }
}

/// Names the entries that only one value has. Values that differ otherwise, such as in their order,
/// are listed as changed.
fn described<T: PartialEq + ?Sized>(
    found: &mut Found,
    name: &str,
    [ours, theirs]: [&T; 2],
    describe: impl Fn(&T) -> Vec<String>,
) {
    let before = found.len();
    entries(found, name, Effect::Access, [ours, theirs].map(|one| describe(one).into_iter()));
    if found.len() == before {
        access(found, name, &ours, &theirs);
    }
}
