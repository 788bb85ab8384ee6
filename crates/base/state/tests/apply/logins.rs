//! A leading witness can replay signed commands, and must revive no login by that.

use twinkeep_core::id::{Accessor, InstanceId, TokenId};
use twinkeep_core::login::{
    AppRole, Claims, Link, LoginChange, LoginUsage, Method, RoleKey, RoleSettings, SecretId, Source,
};

use super::secrets::{raised, succeeds};
use super::*;

#[test]
fn replay_of_any_earlier_change_leaves_the_state_unchanged() {
    let (mut node, instance, id) =
        (raised(version::LOGINS), InstanceId::CLUSTER, TokenId::from_bytes([1; 16]));
    let key = RoleKey { instance, mount: "approle".parse().unwrap(), name: "web".parse().unwrap() };
    let app = AppRole {
        role_id: "id".parse().unwrap(),
        secret_ttl_s: 0,
        secret_uses: 0,
        secret_cidrs: Vec::new(),
    };
    let settings = RoleSettings {
        caller: "web".parse().unwrap(),
        method: Method::AppRole(app),
        ttl_s: 1,
        max_ttl_s: 0,
        is_periodic: true,
        token_cidrs: Vec::new(),
        allows_children: true,
        policy_names: Vec::new(),
        aws_name: None,
        description: Default::default(),
    };
    let secret = SecretId {
        key: (key.clone(), Accessor::from_bytes([2; 16])),
        id,
        created_ms: 1,
        expires_ms: None,
        uses_left: Some(2),
        cidrs: Vec::new(),
        description: Default::default(),
        needed_ms: 0,
        created_by: None,
    };
    let claims = Claims {
        aws_session: None,
        holder: None,
        own: Link { id, expires_ms: 2 },
        caller: settings.caller.clone(),
        source: Source::Token { id, tenant: instance },
        issued_ms: 1,
        max_ms: None,
        parents: Vec::new(),
    };
    let steps: [&dyn Fn(Revision) -> LoginChange; 8] = [
        &|expected| LoginChange::PutRole {
            key: key.clone(),
            id,
            settings: settings.clone(),
            may_be_default: true,
            expected,
        },
        &|expected| LoginChange::AddSecret(secret.clone(), expected),
        &|_| LoginChange::UseSecret(secret.key.clone(), id, 2),
        &|_| LoginChange::Extend(claims.clone(), 3),
        &|_| LoginChange::Extend(claims.clone(), 4),
        &|_| LoginChange::Revoke(claims.clone()),
        &|expected| LoginChange::RevokeSecret(secret.key.clone(), expected),
        &|expected| LoginChange::DeleteRole(key.clone(), expected),
    ];
    let mut earlier = Vec::new();
    for step in steps {
        let command = Command::from(step(LoginUsage::of(&node.state, instance).unwrap().revision));
        earlier.push(node.signed_by(1, &node.key, vec![command.clone()]));
        succeeds(&mut node, command);
        let before = node.state.clone();
        for signed in &earlier {
            node.apply_signed(signed);
            assert_eq!(node.state, before);
        }
    }
}
