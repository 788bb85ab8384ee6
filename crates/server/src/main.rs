//! `twinkeepd`: [`twinkeep_server`], on a heap that wipes what is freed.

use std::alloc::System;
use std::process::ExitCode;

use twinkeep_sysmem::heap::Wiping;

/// What requests leave behind in freed buffers does not outlive them.
#[global_allocator]
static HEAP: Wiping<System> = Wiping(System);

fn main() -> ExitCode {
    twinkeep_server::main()
}
