//! CREATE (3.3.5.9), which here only opens what exists.

use super::Connection;
use super::opens::{Directory, File, Object, Open};
use super::request::{Outcome, Request};
use crate::host::{Caching, Handle, Host, Metadata, Opened};
use crate::locks::Locks;
use crate::negotiate::Dialect;
use crate::output::Output;
use crate::status::{Status, require};
use crate::wire::{Fields, Put, Records, from_utf16};
use crate::{access, lease, limits, name};

const OPLOCK_NONE: u8 = 0;
const OPLOCK_LEASE: u8 = 0xFF;
const IMPERSONATION_MAX: u32 = 3;
const FILE_OPEN: u32 = 1;
const FILE_CREATE: u32 = 2;
const FILE_OPEN_IF: u32 = 3;
const FILE_OVERWRITE: u32 = 4;
const DISPOSITION_MAX: u32 = 5;
const FILE_OPENED: u32 = 1;

const DIRECTORY_FILE: u32 = 1;
const NON_DIRECTORY_FILE: u32 = 0x40;
const DELETE_ON_CLOSE: u32 = 0x1000;
const OPEN_BY_FILE_ID: u32 = 0x2000;

const LEASE: &[u8] = b"RqLs";
const MAXIMAL_ACCESS: &[u8] = b"MxAc";
const FILE_ID: &[u8] = b"QFid";

/// A parsed request (2.2.13).
#[derive(Default)]
struct Create {
    name: String,
    access: u32,
    disposition: u32,
    options: u32,
    lease: Option<lease::Requested>,
    wants_maximal_access: bool,
    wants_file_id: bool,
}

impl Create {
    fn parse(request: &Request<'_>, dialect: Dialect) -> Result<Self, Status> {
        let body = request.body;
        let mut create = Self {
            name: from_utf16(request.buffer16(44)?)?,
            access: body.u32_at(24)?,
            disposition: body.u32_at(36)?,
            options: body.u32_at(40)?,
            ..Self::default()
        };
        require(
            body.u32_at(4)? <= IMPERSONATION_MAX,
            Status::BAD_IMPERSONATION_LEVEL,
        )?;
        let is_both = create.has(DIRECTORY_FILE) && create.has(NON_DIRECTORY_FILE);
        require(
            create.disposition <= DISPOSITION_MAX && !is_both,
            Status::INVALID_PARAMETER,
        )?;
        require(!create.has(OPEN_BY_FILE_ID), Status::NOT_SUPPORTED)?;
        let leasing = body.u8_at(3)? == OPLOCK_LEASE && dialect != Dialect::V202;
        let mut rest = request.buffer32(48)?;
        while !rest.is_empty() {
            let next = rest.size32_at(0)?;
            let context = if next == 0 {
                rest
            } else {
                rest.slice(0, next)?
            };
            let data = context.slice(context.size16_at(10)?, context.size32_at(12)?)?;
            match context.slice(context.size16_at(4)?, context.size16_at(6)?)? {
                LEASE if leasing => create.lease = Some(lease::Requested::parse(data, dialect)?),
                MAXIMAL_ACCESS => create.wants_maximal_access = true,
                FILE_ID => create.wants_file_id = true,
                // There are no snapshots to open and no durable handles to reconnect.
                b"TWrp" | b"DHnC" | b"DH2C" => return Err(Status::OBJECT_NAME_NOT_FOUND),
                _ => {}
            }
            rest = rest.tail(context.len())?;
        }
        Ok(create)
    }

    fn has(&self, option: u32) -> bool {
        self.options & option != 0
    }

    /// Returns the open and its rights. The name is looked up first, because programs treat a missing file differently
    /// from a denied one.
    fn open<H: Host>(
        &self,
        host: &mut H,
        tree: &H::Tree,
        handle: Handle,
    ) -> Result<(Opened<H::File>, u32), Status> {
        let creates = !matches!(self.disposition, FILE_OPEN | FILE_OVERWRITE);
        let refuse_creation = |status| match status {
            Status::OBJECT_NAME_NOT_FOUND if creates => Status::ACCESS_DENIED,
            _ => status,
        };
        let path = name::parse(&self.name).map_err(refuse_creation)?;
        let opened = host
            .open(tree, &path.text, handle)
            .map_err(refuse_creation)?;
        require(
            self.disposition != FILE_CREATE,
            Status::OBJECT_NAME_COLLISION,
        )?;
        let only_opens = matches!(self.disposition, FILE_OPEN | FILE_OPEN_IF);
        require(
            only_opens && !self.has(DELETE_ON_CLOSE),
            Status::ACCESS_DENIED,
        )?;
        let access = access::grant(self.access)?;
        let is_directory = opened.metadata.is_directory;
        let (conflicting, error) = match is_directory {
            true => (NON_DIRECTORY_FILE, Status::FILE_IS_A_DIRECTORY),
            false => (DIRECTORY_FILE, Status::NOT_A_DIRECTORY),
        };
        require(
            !self.has(conflicting) && path.is_directory != Some(!is_directory),
            error,
        )?;
        if access & (access::READ_DATA | access::EXECUTE) != 0 {
            host.check_readable(&opened.file)?;
        }
        Ok((opened, access))
    }
}

/// The variable parts of a response (2.2.14).
#[derive(Default)]
struct Response {
    metadata: Metadata,
    has_lease: bool,
    contexts: Records<8>,
}

impl Response {
    fn add_context(&mut self, name: &[u8], data: &[u8]) {
        let (name_at, data_at) = (16, 24);
        let mut context = Vec::new();
        context.u32(0).u16(name_at).size16(name.len());
        context.u16(0).u16(data_at).size32(data.len());
        context.put(name).align(0, 8).put(data);
        self.contexts.push(&context, usize::MAX);
    }

    fn write(&self, handle: Handle, out: &mut Output) {
        let oplock = if self.has_lease {
            OPLOCK_LEASE
        } else {
            OPLOCK_NONE
        };
        let contexts = &self.contexts.bytes;
        let contexts_at = if contexts.is_empty() { 0 } else { 152 };
        out.u16(89).u8(oplock).u8(0).u32(FILE_OPENED);
        self.metadata.put_summary(out).u32(0);
        out.u64(handle).u64(handle);
        out.u32(contexts_at).counted(contexts);
    }
}

impl<H: Host> Connection<H> {
    pub(super) fn create(&mut self, request: &mut Request<'_>, out: &mut Output) -> Outcome {
        let create = Create::parse(request, self.negotiated.dialect)?;
        require(
            self.authorize_tree(request.header.tree),
            Status::ACCESS_DENIED,
        )?;
        require(
            self.open_count() < limits::OPENS_MAX,
            Status::TOO_MANY_OPENED_FILES,
        )?;
        let (tree, handle) = (request.tree(&self.trees)?, self.opens.next_handle());
        let mut response = Response::default();
        let (access, path, object) = if let Some(disk) = &tree.disk {
            let (mut opened, access) = create.open(&mut self.host, disk, handle)?;
            let id = opened.metadata.id;
            response.metadata = opened.metadata;
            if create.wants_maximal_access {
                response.add_context(
                    MAXIMAL_ACCESS,
                    Vec::new().u32(Status::SUCCESS.0).u32(access::READ_ONLY),
                );
            }
            if create.wants_file_id {
                response.add_context(
                    FILE_ID,
                    Vec::new().u64(id).u64(tree.volume_serial.into()).zeros(16),
                );
            }
            let object = if opened.metadata.is_directory {
                Object::Directory(Directory {
                    inner: opened.file,
                    search: None,
                    watch: None,
                })
            } else {
                let lease = self.update_leases(&create, &mut opened, &mut response)?;
                Object::File(File {
                    inner: opened.file,
                    id,
                    lease,
                    locks: Locks::default(),
                })
            };
            (access, opened.path, object)
        } else {
            (access::PIPE, String::new(), self.open_pipe(&create.name)?)
        };
        let open = Open {
            handle,
            tree: request.header.tree,
            access,
            path,
            object,
        };
        self.opens.table.insert(handle, open);
        request.file = Ok(handle);
        response.write(handle, out);
        Ok(Status::SUCCESS)
    }

    fn open_pipe(&self, name: &str) -> Result<Object<H::File>, Status> {
        require(
            name.trim_start_matches('\\').eq_ignore_ascii_case("srvsvc"),
            Status::OBJECT_NAME_NOT_FOUND,
        )?;
        let pipes = self
            .opens
            .table
            .values()
            .filter(|open| matches!(open.object, Object::Pipe(_)));
        require(
            pipes.count() < limits::PIPES_MAX,
            Status::TOO_MANY_OPENED_FILES,
        )?;
        Ok(Object::Pipe(Box::default()))
    }

    /// Breaks the write caching of this connection's other leases on the file, and grants the requested lease.
    fn update_leases(
        &mut self,
        create: &Create,
        opened: &mut Opened<H::File>,
        response: &mut Response,
    ) -> Result<Option<lease::Key>, Status> {
        let (id, key) = (
            opened.metadata.id,
            create.lease.as_ref().map(|lease| lease.key),
        );
        let mut is_shared = false;
        for open in self.opens.table.values() {
            if let Object::File(other) = &open.object
                && other.id == id
                && other.lease != key
            {
                is_shared = true;
                if let Some(other) = other.lease {
                    self.leases.restrict(other, Caching::Shared);
                }
            }
        }
        if let Some(requested) = &create.lease {
            let caching = match self.host.lease(&mut opened.file) {
                Caching::Exclusive if is_shared => Caching::Shared,
                caching => caching,
            };
            response.add_context(
                LEASE,
                &self
                    .leases
                    .grant(requested, opened.metadata, &opened.path, caching)?,
            );
            response.has_lease = true;
        }
        Ok(key)
    }
}
