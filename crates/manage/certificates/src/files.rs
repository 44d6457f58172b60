//! Finds the certificates and keys in the files that an administrator uploads.

use api::{Problem, Result, problem};
use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error as PfxError;
use rustls::pki_types::pem::{PemObject, SectionKind};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The object identifier of PKCS #7 signed data, with which a `.p7b` file begins.
const SIGNED_DATA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x02";

/// What follows the header of a PFX file, which otherwise begins like a PKCS #8 key.
const PFX_VERSION: &[u8] = b"\x02\x01\x03";

#[derive(Default)]
pub(crate) struct Contents {
    pub(crate) certificates: Vec<CertificateDer<'static>>,
    pub(crate) keys: Vec<PrivateKeyDer<'static>>,
}

impl Contents {
    /// Adds the contents of a PEM, DER or PFX file.
    pub(crate) fn add(&mut self, file: &[u8], password: &str) -> Result<()> {
        // Comments between the blocks may be in any code page.
        let text = user_text::decode(file).unwrap_or_else(|_| String::from_utf8_lossy(file));
        if text.contains("-----BEGIN ") {
            self.add_pem(&text)
        } else if x509_parser::parse_x509_certificate(file).is_ok() {
            self.certificates.push(file.to_vec().into());
            Ok(())
        } else if file
            .windows(SIGNED_DATA.len())
            .take(8)
            .any(|it| it == SIGNED_DATA)
        {
            Err(pkcs7())
        } else if let Ok(key) = PrivateKeyDer::try_from(file)
            && !file.get(4..).is_some_and(|it| it.starts_with(PFX_VERSION))
        {
            self.keys.push(key.clone_key());
            Ok(())
        } else {
            self.add_pfx(file, password)
        }
    }

    fn add_pem(&mut self, text: &str) -> Result<()> {
        if text.contains("BEGIN ENCRYPTED") || text.contains("Proc-Type: 4,ENCRYPTED") {
            return Err(
                problem!(InvalidRequest, "the private key is encrypted").next(
                    "decrypt it with `openssl pkey -in FILE -out plain.key`, or use a PFX file",
                ),
            );
        }
        if text.contains("BEGIN PKCS7") {
            return Err(pkcs7());
        }
        // Mail indents the lines, and `cat` joins the files that lack a final line break.
        let text = text.replace("-----BEGIN ", "\n-----BEGIN ");
        let text = Vec::from_iter(text.lines().map(user_text::trim)).join("\n");
        for section in <(SectionKind, Vec<u8>)>::pem_slice_iter(text.as_bytes()) {
            match section.map_err(|_| unknown("its PEM text is damaged or incomplete"))? {
                // Windows gives PKCS #7 files this label too.
                (SectionKind::Certificate, der) => self.add(&der, "")?,
                (kind, der) => self.keys.extend(PrivateKeyDer::from_pem(kind, der)),
            }
        }
        Ok(())
    }

    fn add_pfx(&mut self, file: &[u8], password: &str) -> Result<()> {
        let archive = Pkcs12Archive::from_pkcs12(file, password).map_err(|error| match error {
            PfxError::MacError(_) | PfxError::UnpadError => problem!(
                InvalidRequest,
                "the password of the PFX file is wrong or missing"
            )
            .next("give the password that was set when the file was exported"),
            PfxError::DerError(_) => unknown("it is not a complete PEM, DER or PFX file"),
            other => unknown(&other.to_string()),
        })?;
        let certificates = archive.certs.iter().map(|bag| bag.cert.as_der().to_vec());
        self.certificates.extend(certificates.map(Into::into));
        let keys = archive.keys.iter().map(|bag| bag.key.as_der().to_vec());
        self.keys
            .extend(keys.map(|der| PrivateKeyDer::Pkcs8(der.into())));
        Ok(())
    }
}

fn unknown(why: &str) -> Problem {
    problem!(InvalidRequest, "cannot read the file: {why}")
        .next("export the certificate again as PEM, DER or PFX")
}

fn pkcs7() -> Problem {
    problem!(InvalidRequest, "the file is a PKCS #7 bundle").next(
        "convert it with `openssl pkcs7 -print_certs -in FILE -out chain.pem`; add `-inform der` for a binary file",
    )
}
