//! Ignoring the result of a verification is a compiler warning. Nothing here runs: the file fails
//! to compile if one of the warnings is missing.

#![deny(unfulfilled_lint_expectations)]
#![expect(dead_code, reason = "the compiler checks these functions")]

use twinkeep_client::{Client, Error};

macro_rules! warns {
    ($($call:ident)*) => {$(
        #[expect(unused_must_use, reason = "this warning is what is tested")]
        async fn $call(client: &Client) -> Result<(), Error> {
            client.$call(Default::default()).await?;
            Ok(())
        }
    )*};
}

warns!(verify verify_mac verify_batch verify_mac_batch);
