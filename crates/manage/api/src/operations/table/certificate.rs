//! Operations for the site's TLS certificate.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Delete, Operation, Post, Put, action, get, operations};
use crate::Secret;
use crate::task::Task;

/// The ACME directory of Let's Encrypt.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

operations! {
    /// Show the certificate of the web console and the API
    certificate() -> SiteCertificate = get("/certificate");
    /// Install a certificate from PEM, DER or PFX files
    import_certificate() body(CertificateFiles) -> SiteCertificate = action(Put, "/certificate");
    /// Delete the certificate, its ACME account and the key of a signing request
    delete_certificate() -> SiteCertificate = action(Delete, "/certificate");
    /// Make a signing request for a certificate authority
    request_certificate() body(CertificateNames) -> SigningRequest = action(Post, "/certificate/request");
    /// Order a certificate from an ACME server, and renew it automatically
    order_certificate() body(AcmeSettings) -> Task = action(Put, "/certificate/acme");
    /// Renew the ACME certificate now
    renew_certificate() -> Task = action(Post, "/certificate/renew");
}

/// The certificate that all nodes of a cluster, or a single service, present for the names that it covers.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct SiteCertificate {
    /// The certificate, if one is installed.
    pub installed: Option<InstalledCertificate>,
    /// How it is renewed, if it is from an ACME server.
    pub acme: Option<AcmeView>,
    /// Why the last renewal failed.
    pub renewal_error: Option<String>,
    /// Whether the key of a signing request waits for its certificate.
    pub request_open: bool,
    /// The cluster's DNS name, which is the default name of a new certificate.
    pub site_name: Option<String>,
}

/// An installed certificate.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct InstalledCertificate {
    /// Its DNS names and addresses.
    pub names: Vec<String>,
    /// Distinguished name of its issuer.
    pub issuer: String,
    /// Serial number in hexadecimal.
    pub serial: String,
    /// Start of its validity.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub not_before: Timestamp,
    /// End of its validity.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub not_after: Timestamp,
    /// Certificates that a client receives: this one and its issuers.
    pub chain_length: usize,
    /// SHA-256 fingerprint of its public key.
    pub fingerprint: String,
}

/// The settings of the automatic renewal.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct AcmeView {
    /// URL of the ACME directory.
    pub directory: String,
    /// The names that are ordered.
    pub names: Vec<String>,
    /// Port on which challenges are answered.
    pub http_port: u16,
}

/// A certificate, its issuers and its key, in any order. The key of the signing request or of the current certificate may be omitted.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct CertificateFiles {
    /// PEM, DER or PFX files, each in Base64.
    pub files: Vec<Secret>,
    /// Password of a PFX file.
    #[serde(default)]
    pub password: Option<Secret>,
    /// Accept a certificate that covers neither the cluster's DNS name nor a name of the current certificate.
    #[serde(default)]
    pub force: bool,
}

/// The names of a new certificate.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct CertificateNames {
    /// DNS names and addresses. Default: the cluster's DNS name.
    #[serde(default)]
    pub names: Vec<String>,
}

/// A signing request. Its RSA key stays in the service.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct SigningRequest {
    /// The request (PKCS #10) in PEM format.
    pub pem: String,
    /// Its names.
    pub names: Vec<String>,
}

/// An ACME server, and what to order from it.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct AcmeSettings {
    /// DNS names and addresses. Default: the cluster's DNS name.
    pub names: Vec<String>,
    /// URL of the ACME directory.
    pub directory: String,
    /// Accept the certificate authority's terms of service. Required.
    pub agree_to_terms: bool,
    /// Contact address of the account.
    pub email: Option<String>,
    /// Port on which to answer challenges. The server connects to port 80, so another port needs a forwarding rule.
    pub http_port: u16,
    /// Key identifier of an external account binding.
    pub eab_id: Option<String>,
    /// Its key, in Base64.
    pub eab_key: Option<Secret>,
    /// Accept names that include neither the cluster's DNS name nor a name of the current certificate.
    pub force: bool,
}

impl Default for AcmeSettings {
    fn default() -> Self {
        Self {
            names: Vec::new(),
            directory: LETS_ENCRYPT.to_owned(),
            agree_to_terms: false,
            email: None,
            http_port: 80,
            eab_id: None,
            eab_key: None,
            force: false,
        }
    }
}
