//! No combination of front ends gives a restricted caller the owner's data, even with the help of
//! another tenant's admin. `docs/internals/verification.md` describes the test.
//!
//! `TWINKEEP_SEED` sets the first seed, and `TWINKEEP_SEEDS` how many run.

mod access;
mod actions;
mod client;
mod facts;
mod groups;
mod key_policies;
mod oracle;
mod owner;
mod pool;
mod requests;
mod run;
mod scan;
mod sessions;
mod weights;

use std::collections::BTreeSet;
use std::ops::Range;

use serde_json::json;
use twinkeep_core::access::Role;
use twinkeep_testkit::crashfs::Rng;
use twinkeep_testkit::tier::sized;

use self::access::{Access, DEV, EVE, OWNER};
use self::actions::Api;
use self::oracle::Leak;
use self::run::{Run, SWEEP_SEEDS};
use crate::aws_policies::iam;

/// Each front end, and how many different RPCs `dev` must complete through it.
const APIS: [(Api, usize); 6] = [
    (Api::Grpc, 15),
    (Api::Json, 15),
    (Api::Aws, 6),
    (Api::Vault, 6),
    (Api::Alibaba, 8),
    (Api::Instance, 1),
];
const SEARCHED_SEEDS_MAX: u64 = 200;

fn pick<'a, T>(rng: &mut Rng, choices: &'a [T]) -> &'a T {
    &choices[rng.index(choices.len())]
}

fn seeds(default_count: u64) -> Range<u64> {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let first = number("TWINKEEP_SEED").unwrap_or(0);
    first..first + number("TWINKEEP_SEEDS").unwrap_or(default_count)
}

#[tokio::test(start_paused = true)]
async fn restricted_caller_never_obtains_the_owners_data() {
    let seeds = seeds(sized(SWEEP_SEEDS, 40));
    let mut succeeded = BTreeSet::new();
    for seed in seeds.clone() {
        let run = Run::of(seed, Access::random(seed)).await;
        assert!(run.leaks.is_empty(), "{}", run.report(run.leaks[0]));
        let calls = run.calls.iter().filter(|call| call.is_ok);
        succeeded.extend(calls.map(|call| (call.caller, call.action.api, call.action.rpc.name)));
    }
    if seeds.end - seeds.start < SWEEP_SEEDS {
        return;
    }
    for (api, least) in APIS {
        let rpcs = |caller| succeeded.iter().filter(|one| (one.0, one.1) == (caller, api)).count();
        assert!(
            rpcs(DEV) >= least && rpcs(OWNER) > 0,
            "too few calls of {api:?} succeeded: {succeeded:?}"
        );
    }
    assert!(succeeded.iter().any(|one| (one.0, one.2) == (EVE, "GrantRoles")), "{succeeded:?}");
}

async fn check_groups(seeds: Range<u64>) {
    let mut has_granted = false;
    for seed in seeds.clone() {
        let run = Run::of(seed, Access::denied_by_group(seed)).await;
        assert!(run.leaks.is_empty(), "{}", run.report(run.leaks[0]));
        let done = || run.calls.iter().filter(|call| call.is_ok);
        assert!(done().any(|call| (call.caller, call.action.api) == (DEV, Api::Json)));
        has_granted |=
            done().any(|call| call.caller == EVE && call.request["caller"] == groups::DEVS);
    }
    assert!(has_granted || seeds.end - seeds.start < SWEEP_SEEDS, "eve has granted nothing");
}

#[tokio::test(start_paused = true)]
async fn groups_never_yield_the_owners_data() {
    check_groups(seeds(2)).await;
}

#[tokio::test(start_paused = true)]
async fn slow_groups_never_yield_the_owners_data() {
    check_groups(seeds(16)).await;
}

/// The negative control of the tests above.
#[tokio::test(start_paused = true)]
async fn slow_reading_through_a_group_is_found() {
    for seed in 0..SEARCHED_SEEDS_MAX {
        let run = Run::of(seed, Access::reading_by_group()).await;
        if run.leaks.iter().any(|(leak, _)| *leak == Leak::Plaintext) {
            return;
        }
    }
    panic!("no seed found a plaintext");
}

#[tokio::test(start_paused = true)]
async fn aws_key_policies_and_sts_never_yield_the_owners_data() {
    for seed in seeds(sized(2, 16)) {
        let (role, mut statements) = match seed % 2 {
            0 => (Role::KeyUser, key_policies::denies()),
            _ => (Role::Auditor, key_policies::allows()),
        };
        let first = (seed / 2) as usize % statements.len();
        statements.rotate_left(first);
        let run = Run::of(seed, Access::by_key_policies(role, statements)).await;
        assert!(run.leaks.is_empty(), "{}", run.report(run.leaks[0]));
    }
}

/// The negative control of the test above.
#[tokio::test(start_paused = true)]
async fn slow_reading_through_a_key_policy_and_an_sts_session_is_found() {
    let allow = json!({"Principal": {"AWS": iam("role/team/Dev")}, "Action": "kms:Decrypt"});
    let run = Run::of(1, Access::by_key_policies(Role::Auditor, vec![allow])).await;
    assert!(
        run.leaks
            .iter()
            .any(|(leak, index)| (*leak, run.calls[*index].action.api)
                == (Leak::Plaintext, Api::Aws))
    );
}

/// The negative control. A new RPC changes what each seed does, so the test searches for seeds.
#[tokio::test(start_paused = true)]
async fn slow_indirect_leaks_to_an_unrestricted_caller_are_found() {
    // The leak, and whose call shows the leak.
    let mut missing = vec![
        (Leak::OtherTenantsKey, DEV),
        (Leak::PlaintextOfDeletedKey, DEV),
        (Leak::KnownMaterial, OWNER),
    ];
    for seed in 0..SEARCHED_SEEDS_MAX {
        let run = Run::of(seed, Access::unrestricted()).await;
        for (leak, index) in &run.leaks {
            missing.retain(|one| *one != (*leak, run.calls[*index].caller));
        }
        if missing.is_empty() {
            return;
        }
    }
    panic!("no seed found {missing:?}");
}

/// Shows that the requests and the oracle work in each front end.
#[tokio::test(start_paused = true)]
async fn slow_reading_is_found_in_every_front_end() {
    let mut missing = vec![(Leak::Export, Api::Json), (Leak::Export, Api::Alibaba)];
    missing.extend(
        APIS.iter().flat_map(|(api, _)| [(Leak::Plaintext, *api), (Leak::PrivateKeyUse, *api)]),
    );
    for seed in 0..SEARCHED_SEEDS_MAX {
        let run = Run::of(seed, Access::reading()).await;
        for (leak, index) in &run.leaks {
            missing.retain(|one| *one != (*leak, run.calls[*index].action.api));
        }
        if missing.is_empty() {
            return;
        }
    }
    panic!("no seed found {missing:?}");
}
