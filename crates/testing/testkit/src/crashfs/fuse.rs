//! Answers the kernel from the model. Nothing is cached by the kernel, so the model sees each
//! change.

use std::ffi::OsStr;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, LockOwner,
    Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory,
    ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, Request, SecurityContext, SetAttr,
    WriteFlags,
};
use parking_lot::Mutex;

use super::disk::{Disk, Ino, Node};

/// How long the kernel may believe an answer.
const TTL: Duration = Duration::ZERO;
/// How often a hanging sync checks whether it may continue.
const HANG_CHECK: Duration = Duration::from_millis(2);
const BLOCK_BYTES: u32 = 4096;
/// Blocks that are said to be free: 4 GiB.
const BLOCKS_FREE: u64 = 1 << 20;

pub(super) struct Fuse {
    disk: Arc<Mutex<Disk>>,
}

impl Fuse {
    pub(super) fn new(disk: Arc<Mutex<Disk>>) -> Self {
        Self { disk }
    }

    /// Answers a sync once it has taken its time; other requests do not wait for it.
    fn sync(&self, sync: fn(&mut Disk, Ino) -> Result<(), Errno>, ino: Ino, reply: ReplyEmpty) {
        let (disk, faults) = (Arc::clone(&self.disk), self.disk.lock().faults);
        if faults.sync_takes.is_zero() && !faults.syncs_hang {
            return reply_empty(sync(&mut disk.lock(), ino), reply);
        }
        std::thread::spawn(move || {
            std::thread::sleep(faults.sync_takes);
            while disk.lock().faults.syncs_hang {
                std::thread::sleep(HANG_CHECK);
            }
            reply_empty(sync(&mut disk.lock(), ino), reply);
        });
    }
}

/// Answers a request that gives an entry of a directory.
fn reply_entry(disk: &Disk, found: Result<Ino, Errno>, reply: ReplyEntry) {
    match found.and_then(|ino| attributes(disk, ino)) {
        Ok(attributes) => reply.entry(&TTL, &attributes, Generation(0)),
        Err(error) => reply.error(error),
    }
}

fn reply_empty(done: Result<(), Errno>, reply: ReplyEmpty) {
    match done {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(error),
    }
}

fn attributes(disk: &Disk, ino: Ino) -> Result<FileAttr, Errno> {
    let mode = disk.mode(ino)?;
    let (kind, size) = match disk.node(ino)? {
        Node::File(_) if mode & libc::S_IFMT == libc::S_IFSOCK => (FileType::Socket, 0),
        Node::File(file) => (FileType::RegularFile, file.len() as u64),
        Node::Dir(_) => (FileType::Directory, 0),
    };
    Ok(FileAttr {
        ino: INodeNo(ino),
        size,
        blocks: size.div_ceil(512),
        atime: UNIX_EPOCH,
        mtime: UNIX_EPOCH,
        ctime: UNIX_EPOCH,
        crtime: UNIX_EPOCH,
        kind,
        perm: (mode & 0o7777) as u16,
        nlink: 1,
        uid: 0,
        gid: 0,
        rdev: 0,
        blksize: BLOCK_BYTES,
        flags: 0,
    })
}

/// Offsets of a file in memory fit into memory.
fn place(offset: u64) -> Result<usize, Errno> {
    usize::try_from(offset).map_err(|_| Errno::EFBIG)
}

impl Filesystem for Fuse {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let disk = self.disk.lock();
        reply_entry(&disk, disk.lookup(parent.0, name), reply);
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match attributes(&self.disk.lock(), ino.0) {
            Ok(attributes) => reply.attr(&TTL, &attributes),
            Err(error) => reply.error(error),
        }
    }

    /// Changes length and rights; owner and times are not kept.
    fn setattr(
        &self,
        _: &Request,
        ino: INodeNo,
        SetAttr { mode, size, .. }: SetAttr,
        _: Option<FileHandle>,
        _kill_suid_gid: bool,
        reply: ReplyAttr,
    ) {
        let mut disk = self.disk.lock();
        let resized = match size {
            Some(size) => place(size).and_then(|len| disk.resize(ino.0, len)),
            None => Ok(()),
        };
        let changed = resized
            .and_then(|()| mode.map_or(Ok(()), |mode| disk.set_rights(ino.0, mode.bits().into())));
        match changed.and_then(|()| attributes(&disk, ino.0)) {
            Ok(attributes) => reply.attr(&TTL, &attributes),
            Err(error) => reply.error(error),
        }
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _umask: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let mut disk = self.disk.lock();
        let made = disk.make(parent.0, name, libc::S_IFDIR | u32::from(mode.bits()));
        reply_entry(&disk, made, reply);
    }

    fn mknod(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        _umask: Mode,
        _device: u32,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let mut disk = self.disk.lock();
        let kind = if kind == FileType::Socket { libc::S_IFSOCK } else { libc::S_IFREG };
        let made = disk.make(parent.0, name, kind | u32::from(mode.bits()));
        reply_entry(&disk, made, reply);
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _umask: Mode,
        _: OpenFlags,
        _kill_suid_gid: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let mut disk = self.disk.lock();
        let made = disk.make(parent.0, name, libc::S_IFREG | u32::from(mode.bits()));
        match made.and_then(|ino| attributes(&disk, ino)) {
            Ok(attributes) => {
                let flags = FopenFlags::FOPEN_DIRECT_IO;
                reply.created(&TTL, &attributes, Generation(0), FileHandle(0), flags);
            }
            Err(error) => reply.error(error),
        }
    }

    fn link(&self, _: &Request, ino: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let mut disk = self.disk.lock();
        let linked = disk.link(ino.0, parent.0, name);
        reply_entry(&disk, linked.map(|()| ino.0), reply);
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(self.disk.lock().remove(parent.0, name), reply);
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(self.disk.lock().remove(parent.0, name), reply);
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        to: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        // The kernel has looked for what must not be replaced.
        if !flags.difference(RenameFlags::RENAME_NOREPLACE).is_empty() {
            return reply.error(Errno::EINVAL);
        }
        reply_empty(self.disk.lock().rename((parent.0, name), (to.0, new_name)), reply);
    }

    /// Bypasses the page cache: a write reaches the model before `write` returns.
    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _kill_suid_gid: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let disk = self.disk.lock();
        match place(offset).and_then(|offset| disk.read(ino.0, offset, size as usize)) {
            Ok(bytes) => reply.data(bytes),
            Err(error) => reply.error(error),
        }
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let mut disk = self.disk.lock();
        let written = place(offset).and_then(|offset| disk.write(ino.0, offset, data));
        match written {
            Ok(()) => {
                reply.written(u32::try_from(data.len()).expect("requests are 16 MiB at most"))
            }
            Err(error) => reply.error(error),
        }
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn fsync(&self, _: &Request, ino: INodeNo, _: FileHandle, _data: bool, reply: ReplyEmpty) {
        self.sync(Disk::sync_file, ino.0, reply);
    }

    fn fsyncdir(&self, _: &Request, ino: INodeNo, _: FileHandle, _data: bool, reply: ReplyEmpty) {
        self.sync(Disk::sync_dir, ino.0, reply);
    }

    fn readdir(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let disk = self.disk.lock();
        let entries = match disk.list(ino.0) {
            Ok(entries) => entries,
            Err(error) => return reply.error(error),
        };
        let from = usize::try_from(offset).unwrap_or(usize::MAX);
        for (number, (name, ino)) in entries.into_iter().enumerate().skip(from) {
            let kind = attributes(&disk, ino).map_or(FileType::RegularFile, |found| found.kind);
            if reply.add(INodeNo(ino), number as u64 + 1, kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let free = if self.disk.lock().faults.is_full { 0 } else { BLOCKS_FREE };
        reply.statfs(BLOCKS_FREE, free, free, 1 << 20, 1 << 20, BLOCK_BYTES, 255, BLOCK_BYTES);
    }
}
