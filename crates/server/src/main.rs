//! The `twinkeepd` binary: [`twinkeep_server`] with an allocator that zeroes freed memory.

use std::alloc::System;
use std::process::ExitCode;

use twinkeep_sysmem::heap::Wiping;

/// Zeroes freed buffers, so that request data does not outlive its request.
#[global_allocator]
static HEAP: Wiping<System> = Wiping(System);

fn main() -> ExitCode {
    twinkeep_server::main()
}
