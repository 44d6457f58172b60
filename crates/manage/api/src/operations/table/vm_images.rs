//! Operations for import and export of VMs, uploads, and the ISO library.

use super::{Delete, Get, Operation, Post, Put, action, get, operations};
use crate::cluster::RoleText;
use crate::view::Task;
use crate::vm_images::{
    ChunkQuery, ExportFiles, ExportImport, ImageFiles, ImportCheck, ImportPlan, ImportSource, Iso,
    NewImport, NewIso, NewUpload, Upload,
};

operations! {
    /// List your uploads on this node
    uploads() -> Vec<Upload> = action(Get, "/uploads");
    /// Start an upload
    add_upload() body(NewUpload) -> Upload = action(Post, "/uploads");
    /// Send the next chunk of an upload
    upload_chunk() = action(Put, "/uploads/{upload}").takes_bytes().asks::<ChunkQuery>().answers::<Upload>();
    /// Delete an upload
    remove_upload(upload: &str) -> () = action(Delete, "/uploads/{upload}");
    /// Check the name and the pool of an import
    check_import() body(ImportCheck) -> () = action(Post, "/cluster/imports/check").dry_run();
    /// Download, verify and unpack the files to import
    prepare_import() body(ImportSource) -> Task = action(Post, "/cluster/imports/prepare");
    /// Check the files to import
    plan_import() body(ImageFiles) -> ImportPlan = action(Post, "/cluster/imports/plan").dry_run();
    /// Import a VM
    import_vm() body(NewImport) -> Task = action(Post, "/cluster/imports");
    /// Import an exported VM
    import_export() body(ExportImport) -> Task = action(Post, "/cluster/imports/exported");
    /// Show the definition that an export of a VM contains
    export_definition(role: &str) -> RoleText = get("/cluster/machines/{role}/export");
    /// Export a VM
    export_vm(role: &str) body(ExportFiles) -> Task = action(Post, "/cluster/machines/{role}/export");
    /// List the ISO library
    isos() -> Vec<Iso> = get("/cluster/isos");
    /// Add an image to the ISO library
    add_iso() body(NewIso) -> Task = action(Post, "/cluster/isos");
    /// Compute the CRC-32 of the first 8 MiB of the disk of an ISO image
    iso_checksum(iso: &str) -> u32 = action(Get, "/cluster/isos/{iso}/checksum");
    /// Delete a library image
    remove_iso(iso: &str) -> Task = action(Delete, "/cluster/isos/{iso}");
}
