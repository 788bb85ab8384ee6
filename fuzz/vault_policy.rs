//! Vault's ACL policies, in HCL and JSON.

#![no_main]

use twinkeep_migrate::vault_policy::{Mounts, Rules, is_vault_policy};

libfuzzer_sys::fuzz_target!(|text: &str| {
    let mut rules = Rules::default();
    if rules.add(text).is_ok() {
        let defaults = twinkeep_core::mount::Mounts::default();
        let mounts: Mounts = defaults.iter().map(|(path, engine)| (path.clone(), engine)).collect();
        assert!(rules.translate(&mounts).document.is_none() || is_vault_policy(text));
        rules.allows_update("auth/token/create");
    }
});
