//! Chooses the adversaries' actions. Each run favors other RPCs, so that long chains occur.

use std::iter::repeat_n;

use twinkeep_proto::v1::method::{self, Method};
use twinkeep_testkit::crashfs::Rng;

use super::access::{DEV, EVE};
use super::actions::{ACTIONS, Action};
use super::pick;

/// Callers and RPCs, each repeated as often as its weight.
pub(super) struct Weights(Vec<(&'static str, usize)>);

/// Returns the weights of an RPC for `dev` and for `eve`.
fn weights(rpc: &Method) -> [usize; 2] {
    match (rpc.name, rpc.service) {
        ("GrantRoles" | "PutPolicy", _) => [1, 15],
        ("Decrypt" | "ReEncrypt", _) => [70, 4],
        ("CreateKey", _) => [20, 15],
        ("ImportKey" | "CreateAlias" | "UpdateAlias" | "CancelKeyDeletion", _) => [40, 2],
        ("BeginImport", _) => [30, 1],
        ("Sign" | "GenerateMac" | "GetSecretValue" | "CreateSecret" | "UpdateSecret", _) => [20, 2],
        (_, "CryptoService" | "DataKeyService" | "KeyService" | "SecretService") => [4, 1],
        _ => [0, 1],
    }
}

impl Weights {
    pub(super) fn random(rng: &mut Rng) -> Self {
        let mut choices = Vec::new();
        for rpc in method::ALL.iter() {
            for (caller, weight) in [DEV, EVE].into_iter().zip(weights(rpc)) {
                choices.extend(repeat_n((caller, rpc.index), weight * pick(rng, &[1, 1, 3])));
            }
        }
        Self(choices)
    }

    pub(super) fn choose(&self, rng: &mut Rng) -> (&'static str, &'static Action) {
        let (caller, index) = *pick(rng, &self.0);
        let actions: Vec<_> = ACTIONS.iter().filter(|action| action.rpc.index == index).collect();
        (caller, *pick(rng, &actions))
    }
}
