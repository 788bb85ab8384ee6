//! `twinkeep-hsm-agent`: [`twinkeep_pkcs11::agent`], without core dumps and on a heap that wipes
//! what is freed.

use std::alloc::System;

use twinkeep_sysmem::heap::Wiping;
use twinkeep_sysmem::process::{end, harden};

#[global_allocator]
static HEAP: Wiping<System> = Wiping(System);

fn main() {
    let served =
        harden().map_err(std::io::Error::other).and_then(|()| twinkeep_pkcs11::agent::serve());
    if let Err(error) = &served {
        eprintln!(
            "twinkeep-hsm-agent: {error}; twinkeepd starts this program, with a socket as its \
             input"
        );
    }
    // Workers may still be inside the vendor's library, whose destructors would not bear that.
    end(served.is_err().into())
}
