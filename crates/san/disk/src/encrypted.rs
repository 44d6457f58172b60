//! Decorator: what is stored is encrypted by AES-256-XTS.
//!
//! Blocks lie where they lay without it, so space, alignment, growth and cache modes are the device's beneath. A unit of 512
//! bytes that holds zeros is one that nothing was written to, or whose space was given back: it reads as zeros. So whoever sees
//! the medium sees which units are in use, and no more.
//!
//! A read is decrypted where it lies. A write is encrypted into a buffer of our own, for the caller's comes back unchanged; where
//! there is no room for one ([`crate::limits::SEALED_BYTES_MAX`]), in the caller's, and decrypted again.
//!
//! Nothing tells that a block was changed by somebody who has the medium, or put back as it was: XTS cannot.

mod aws_lc;
mod key;
pub(crate) mod xts;

use std::sync::{Arc, LazyLock};

use ring::{Buffer, Io, Pool, PoolLimits};

pub use key::{Key, NoKey};
use xts::{UNIT, Xts};

use crate::beside::Beside;
use crate::decorate::as_inner;
use crate::error::DeviceError;
use crate::limits::{SEALED_BYTES_IDLE, SEALED_BYTES_MAX};
use crate::request::{Disk, DiskError, Execution, Reply, Request};

/// Encrypted writes under way, of all devices.
static SEALED: LazyLock<Pool> = LazyLock::new(|| {
    Pool::new(PoolLimits {
        bytes_max: SEALED_BYTES_MAX,
        idle_bytes_max: SEALED_BYTES_IDLE,
    })
});

/// A device whose data are encrypted.
#[derive(Debug)]
pub struct Encrypted {
    inner: Arc<dyn Disk>,
    cipher: Arc<Xts>,
    /// Where encrypted writes lie.
    sealed: Pool,
}

impl Encrypted {
    /// Puts a key between a device and its users.
    pub fn new(inner: Arc<dyn Disk>, key: &Key) -> Self {
        Self::within(inner, key, SEALED.clone())
    }

    pub(crate) fn within(inner: Arc<dyn Disk>, key: &Key, sealed: Pool) -> Self {
        let cipher = Arc::new(Xts::new(key));
        Self {
            inner,
            cipher,
            sealed,
        }
    }
}

/// A function that decrypts stored bytes in place, given their offset. Offset and length are multiples of 512.
pub fn decrypter(key: &Key) -> impl Fn(u64, &mut [u8]) + Send + Sync + use<> {
    let cipher = Xts::new(key);
    move |offset, bytes| cipher.decrypt(offset / UNIT as u64, bytes)
}

/// Checks the configured key, or its absence, against the key check in the device's state. A blank
/// device without a key check adopts the key. Returns `true` if the state changed: it must be saved
/// before anything is written. Blocks.
///
/// # Errors
/// [`DeviceError::Key`], and what looking for data can say.
pub fn verify_key(
    disk: &dyn Disk,
    key: Option<&Key>,
    beside: &mut Beside,
) -> Result<bool, DeviceError> {
    let refused = |reason| Err(DeviceError::Key { reason });
    let Some(key) = key else {
        return match beside.key_check {
            Some(_) => refused(
                "the device is encrypted, but the settings name no key; set `encryption` to the name of the secret \
                 that holds the key",
            ),
            None => Ok(false),
        };
    };
    let is_new = match beside.key_check {
        Some(check) if check == key.check() || beside.awaits_key() => false,
        Some(_) => {
            return refused(
                "the configured encryption key does not match the key that encrypted the device; restore the correct key",
            );
        }
        None if disk.is_blank()? => true,
        None => {
            return refused(
                "cannot encrypt a device that already holds unencrypted data; create a new encrypted device and \
                 copy the data to it",
            );
        }
    };
    if is_new {
        beside.key_check = Some(key.check());
    }
    Ok(is_new)
}

/// What is to be done with a reply.
enum After {
    Nothing,
    /// Its bytes are decrypted.
    Decrypt {
        offset: u64,
        len: usize,
    },
    /// The caller's own buffer goes back.
    Return(Buffer),
}

const fn number(offset: u64) -> u64 {
    offset / UNIT as u64
}

impl After {
    /// Encrypts what a request, which was checked, writes.
    fn sealing(cipher: &Xts, pool: &Pool, request: &mut Request) -> Self {
        match request {
            Request::Read { offset, len, .. } => Self::Decrypt {
                offset: *offset,
                len: *len,
            },
            Request::Write {
                offset,
                len,
                buffer,
                ..
            } => {
                let (offset, len) = (*offset, *len);
                let Some(mut sealed) = pool.take(len) else {
                    cipher.encrypt(number(offset), &mut buffer[..len]);
                    return Self::Decrypt { offset, len };
                };
                sealed[..len].copy_from_slice(&buffer[..len]);
                cipher.encrypt(number(offset), &mut sealed[..len]);
                Self::Return(std::mem::replace(buffer, sealed))
            }
            _ => Self::Nothing,
        }
    }

    fn open(self, cipher: &Xts, reply: Reply) -> Reply {
        match (self, reply) {
            (Self::Decrypt { offset, len }, Reply::Read(mut buffer)) => {
                cipher.decrypt(number(offset), &mut buffer[..len]);
                Reply::Read(buffer)
            }
            (Self::Decrypt { offset, len }, Reply::Written(mut buffer)) => {
                cipher.decrypt(number(offset), &mut buffer[..len]);
                Reply::Written(buffer)
            }
            (Self::Return(buffer), Reply::Written(_)) => Reply::Written(buffer),
            (_, reply) => reply,
        }
    }
}

impl Disk for Encrypted {
    as_inner!();

    fn execute(&self, io: &Io, mut request: Request) -> Execution {
        if let Err(error) = self.geometry().check(&request) {
            return Box::pin(std::future::ready(Err(error)));
        }
        let (inner, cipher) = (Arc::clone(&self.inner), Arc::clone(&self.cipher));
        let (sealed, io) = (self.sealed.clone(), io.clone());
        Box::pin(async move {
            let after = After::sealing(&cipher, &sealed, &mut request);
            let reply = inner.execute(&io, request).await?;
            Ok(after.open(&cipher, reply))
        })
    }

    /// All but writes: one that had to wait would have been encrypted in vain.
    fn at_once(&self, mut request: Request) -> Result<Result<Reply, DiskError>, Request> {
        if matches!(request, Request::Write { .. }) || self.geometry().check(&request).is_err() {
            return Err(request);
        }
        let after = After::sealing(&self.cipher, &self.sealed, &mut request);
        let answer = self.inner.at_once(request)?;
        Ok(answer.map(|reply| after.open(&self.cipher, reply)))
    }
}
