//! The backend with its real agent, on real tokens.
#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod faults;
mod fixture;
mod keys;
mod sharing;
mod vendors;

mod softhsm {
    twinkeep_crypto::conformance_tests!(subject);

    async fn subject() -> &'static twinkeep_crypto::conformance::Subject {
        static SUBJECT: crate::fixture::Shared = crate::fixture::Shared::const_new();
        crate::fixture::subject(&SUBJECT, crate::fixture::Fixture::softhsm).await
    }
}

mod slow_kryoptic {
    twinkeep_crypto::conformance_tests!(subject);

    async fn subject() -> &'static twinkeep_crypto::conformance::Subject {
        static SUBJECT: crate::fixture::Shared = crate::fixture::Shared::const_new();
        crate::fixture::subject(&SUBJECT, crate::fixture::Fixture::kryoptic).await
    }
}
