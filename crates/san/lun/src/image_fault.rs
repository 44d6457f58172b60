//! Faults in the files of an image that is open.

/// What another program did to the files of an open image.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ImageFault {
    /// No file is at the image's path.
    Missing,
    /// Another file is at the image's path.
    Replaced,
    /// The file is shorter than the device.
    Truncated,
    /// The image's path cannot be examined.
    Inaccessible,
    /// The sidecar file is missing and cannot be written again.
    NoSidecar,
}

impl ImageFault {
    /// The fault and its consequence. It is also a note in the device's status.
    pub const fn cause(self) -> &'static str {
        match self {
            Self::Missing => {
                "the image file was deleted or moved; initiators still use the old file, and the data of a deleted \
                 file is lost when the service stops"
            }
            Self::Replaced => {
                "the image file was replaced; initiators still use the old file, and what they write to it is lost \
                 when the service stops"
            }
            Self::Truncated => "the image file was truncated; the data at its end is lost",
            Self::Inaccessible => {
                "the image file cannot be accessed by its path, so it will not open at the next start"
            }
            Self::NoSidecar => "the sidecar file is missing and cannot be written again",
        }
    }

    /// What the administrator should do.
    pub fn remedy(self, device: &str) -> String {
        match self {
            Self::Missing => format!(
                "do not stop the service. Move the file back, or log out the initiators and run `sanctum snapshot \
                 create {device} rescue`, then `sanctum snapshot rollback {device} rescue`"
            ),
            Self::Replaced => format!(
                "to keep the old file's data, move it back or run `sanctum snapshot create {device} rescue`. To serve \
                 the new file, disconnect the initiators and restart the service"
            ),
            Self::Truncated => "stop the service, move the file away, start the service, and roll back to a snapshot \
                                or restore a backup"
                .to_owned(),
            Self::Inaccessible | Self::NoSidecar => {
                "check the disk, the free space and the permissions of the image's directory".to_owned()
            }
        }
    }

    /// The fault that a note in a device's status reports.
    pub fn from_note(note: &str) -> Option<Self> {
        let all = [
            Self::Missing,
            Self::Replaced,
            Self::Truncated,
            Self::Inaccessible,
            Self::NoSidecar,
        ];
        all.into_iter().find(|fault| fault.cause() == note)
    }
}
