//! AES-256-XTS of AWS-LC. The crate `aws-lc-rs` has no safe interface to this cipher.

#![expect(unsafe_code, reason = "calls the C interface of AWS-LC")]

use std::ffi::c_int;
use std::ptr::{null, null_mut};

use aws_lc_sys as ffi;

/// A cipher with its key and direction. AWS-LC wipes the key when it is dropped.
pub(super) struct Context(*mut ffi::EVP_CIPHER_CTX);

impl Context {
    /// `None` if AWS-LC refuses the key, which it does when the two halves are equal, or has no memory.
    pub(super) fn new(key: &[u8; 64], encrypt: bool) -> Option<Self> {
        // SAFETY: neither function has preconditions. The first may be called any number of times.
        let context = Self(unsafe {
            ffi::CRYPTO_library_init();
            ffi::EVP_CIPHER_CTX_new()
        });
        if context.0.is_null() {
            return None;
        }
        // SAFETY: the context is valid, and the key has the 64 bytes that this cipher reads.
        let result = unsafe {
            let (cipher, direction) = (ffi::EVP_aes_256_xts(), c_int::from(encrypt));
            ffi::EVP_CipherInit_ex(
                context.0,
                cipher,
                null_mut(),
                key.as_ptr(),
                null(),
                direction,
            )
        };
        (result == 1).then_some(context)
    }

    /// Encrypts or decrypts one data unit in place.
    pub(super) fn apply(&mut self, number: u64, unit: &mut [u8; 512]) {
        const SAME_DIRECTION: c_int = -1;
        let tweak = u128::from(number).to_le_bytes();
        let (data, mut written) = (unit.as_mut_ptr(), 0);
        // SAFETY: the context is valid, and the tweak has the 16 bytes of this cipher's IV. XTS writes exactly
        // as many bytes as it reads, and input and output may be the same buffer.
        let done = unsafe {
            let iv = tweak.as_ptr();
            ffi::EVP_CipherInit_ex(self.0, null(), null_mut(), null(), iv, SAME_DIRECTION) == 1
                && ffi::EVP_CipherUpdate(self.0, data, &raw mut written, data, 512) == 1
        };
        // These calls allocate nothing and fail only on wrong arguments. Going on would store plaintext.
        assert!(done && written == 512, "AWS-LC refused a data unit");
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: the pointer is null or came from `EVP_CIPHER_CTX_new`, and is not used again.
        unsafe { ffi::EVP_CIPHER_CTX_free(self.0) }
    }
}
