//! `libtwinkeep-pkcs11.so`: a read-only PKCS#11 2.40 token for each configured instance (ADR 102).
//!
//! The module runs inside other programs. It starts no thread, and keeps no file descriptor open
//! between calls.
//!
//! | module      | contents                                            |
//! |-------------|-----------------------------------------------------|
//! | `ffi`       | the C functions, and all unsafe code                |
//! | `state`     | slots and sessions behind one lock; `fork`          |
//! | `info`      | descriptions of the library, slots and tokens       |
//! | `login`     | the credential of a slot                            |
//! | `search`    | from labels to keys                                 |
//! | `issued`    | from an id to a key version that has lost its label |
//! | `object`    | the attributes of keys and certificates             |
//! | `mechanism` | from mechanisms to Twinkeep's algorithms            |
//! | `operation` | signing and decryption                              |
//! | `agent`     | calls of the JSON API through the agent's socket    |
//! | `der`       | the fields of keys, signatures and certificates     |
//! | `config`    | the configuration file                              |

mod agent;
mod config;
mod der;
#[expect(unsafe_code, reason = "PKCS#11 is a C interface")]
mod ffi;
mod info;
mod issued;
mod login;
mod mechanism;
mod object;
mod operation;
mod search;
mod state;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;

use cryptoki_sys::CK_RV;

type Result<T, E = CK_RV> = std::result::Result<T, E>;

/// Runs every parser of the module on the input. For fuzzing.
pub fn parse_all(input: &[u8]) {
    let _ = config::Config::parse(input);
    let _ = agent::split_response(input);
    let _ = der::rsa_key(input);
    let _ = der::certificate_names(input);
    let _ = der::ecdsa_signature(input, 32);
    let _ = mechanism::split_digest_info(input);
}

fn ensure(condition: bool, code: CK_RV) -> Result<()> {
    if condition { Ok(()) } else { Err(code) }
}

/// Writes the cause of an error to standard error, because a return code cannot carry it.
fn explain(code: CK_RV, cause: impl Display) -> CK_RV {
    let line = format!("twinkeep-pkcs11: {cause}").replace(char::is_control, " ") + "\n";
    // Not `eprintln!`, whose lock another thread may have held during a fork.
    if let Ok(stderr) = io::stderr().as_fd().try_clone_to_owned() {
        let _ = File::from(stderr).write_all(line.as_bytes());
    }
    code
}
