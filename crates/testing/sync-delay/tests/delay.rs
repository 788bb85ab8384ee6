//! Delays `sync` from coreutils, which calls `fsync` on a file or, with `-d`, `fdatasync`.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::{Child, Command};
use std::thread::sleep;
use std::time::{Duration, Instant};

fn sync(control: &Path, flags: &[&str]) -> io::Result<Child> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_twinkeep-sync-delay"));
    command.arg(control).arg("sync").args(flags).arg(control).spawn()
}

fn inject(control: &Path, delay_ms: u64) -> io::Result<File> {
    fs::write(control, delay_ms.to_string())?;
    let file = File::open(control)?;
    file.lock()?;
    Ok(file)
}

#[test]
fn syncs_wait_only_while_the_control_file_is_locked() -> io::Result<()> {
    let folder = tempfile::tempdir()?;
    let control = folder.path().join("control");
    let held = || fs::read(folder.path().join("control.held")).map_or(0, |bytes| bytes.len());

    let fault = inject(&control, 200)?;
    let began = Instant::now();
    assert!(sync(&control, &["-d"])?.wait()?.success());
    assert!(began.elapsed() >= Duration::from_millis(200));
    assert_eq!(held(), 1);
    drop(fault);

    let fault = inject(&control, u64::MAX)?;
    let mut hung = sync(&control, &[])?;
    while held() < 2 {
        assert!(hung.try_wait()?.is_none(), "the sync was not intercepted");
        sleep(Duration::from_millis(5));
    }
    sleep(Duration::from_millis(100));
    assert!(hung.try_wait()?.is_none());
    drop(fault);
    assert!(hung.wait()?.success());

    assert!(sync(&control, &[])?.wait()?.success());
    assert_eq!(held(), 2);
    Ok(())
}
