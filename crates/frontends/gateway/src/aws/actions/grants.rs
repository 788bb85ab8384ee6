//! Grants cannot be created, so their lists are empty. Tools such as Ansible read them for every
//! key.

use twinkeep_proto::v1;

use super::metadata::load;
use super::values::page_of;
use super::{Params, Reply, Session, invalid};

pub(super) async fn list(session: &Session<'_>, params: &Params) -> Reply {
    load(session, session.key("KeyId")?).await?;
    page_of(params, "Grants", std::iter::empty())
}

pub(super) async fn list_retirable(session: &Session<'_>, params: &Params) -> Reply {
    if params.text("RetiringPrincipal")?.xor(params.text("RetiringServicePrincipal")?).is_none() {
        let names = "one of RetiringPrincipal and RetiringServicePrincipal";
        return Err(invalid(names, "given, but not both"));
    }
    // Authorizes and audits the call.
    rpc!(session, ListKeysRequest { page_size: 1 })?;
    page_of(params, "Grants", std::iter::empty())
}
