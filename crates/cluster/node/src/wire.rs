//! What hosts say to each other, as JSON over the machine listener. Consensus has a form of its own.
//!
//! [`route`](crate::route) lists the requests.

use std::net::SocketAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use cluster::guest::Ask;
use cluster::model::Sensitivity;
use scsi::epoch::Hex;
use serde::{Deserialize, Serialize};
use trust::Membership;
use zeroize::Zeroizing;

/// Header with the secret of a token.
pub const TOKEN: &str = "x-sanctum-token";

/// What a host says of itself to whoever may know.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Introduction {
    /// Its label.
    pub name: String,
    /// Its public key, to be certified (base64 of DER).
    pub public_key: String,
    /// Where its machine listener answers.
    pub addresses: Vec<SocketAddr>,
    /// Its release.
    pub version: String,
    /// What its release can do.
    pub feature_level: u32,
    /// The cluster that it is a node of.
    #[serde(default)]
    pub cluster: Option<String>,
    /// The host gets a new initiator name each time it joins. Earlier releases do not.
    #[serde(default)]
    pub unique_initiator: bool,
    /// The role of the service. Only the response to a token has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<cluster::site::ServiceRole>,
    /// Its iSCSI portals. Only the response to a token has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub portals: Vec<SocketAddr>,
}

/// Takes a host in as a node or as the witness.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Join {
    /// The cluster's name, for people.
    pub name: String,
    /// What the host shows from now on.
    pub membership: Membership,
    /// The identity of the consensus, which is another one after a forced quorum.
    pub engine: String,
    /// From this every time derives.
    pub sensitivity: Sensitivity,
    /// What nodes know; nothing for a witness.
    #[serde(default)]
    pub keyring: Option<Sealed>,
}

/// A host that was taken in.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Joined {
    /// Its voter.
    pub voter: u64,
}

/// Bytes that only the other end of a connection may see. Not shown.
#[derive(Clone, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct Sealed(pub Zeroizing<Vec<u8>>);

impl std::fmt::Debug for Sealed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Sealed(…)")
    }
}

impl TryFrom<String> for Sealed {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let text = Zeroizing::new(text);
        BASE64
            .decode(text.as_bytes())
            .map(|bytes| Self(Zeroizing::new(bytes)))
    }
}

impl From<Sealed> for String {
    fn from(sealed: Sealed) -> Self {
        BASE64.encode(&*sealed.0)
    }
}

/// Asks a SAN for one of its LUNs.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct DiskGrant {
    /// The cluster's name, for people.
    pub name: String,
    /// What the SAN shows to the cluster from now on.
    pub membership: Membership,
    /// First 16 bits of the reservation keys of the cluster's nodes.
    pub tag: u16,
    /// What the cluster's calls are signed for (base64).
    pub key: String,
    /// The target.
    pub target: String,
    /// The LUN's number.
    pub lun: u16,
    /// Whether `target` may be an alias or a suffix. Nodes of the first release would store it as the full name.
    #[serde(default)]
    pub short_names: bool,
}

/// The portals of a target, as the cluster knows them.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct TargetPortals {
    /// TargetName.
    pub target: String,
    /// Its portals.
    pub portals: Vec<SocketAddr>,
}

/// A SAN's answer to a list of [`TargetPortals`].
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct SanAddresses {
    /// Where other hosts reach the SAN.
    pub listen: Vec<SocketAddr>,
    /// The current portals of each target, in the order of the request.
    pub portals: Vec<Vec<SocketAddr>>,
    /// The requested targets that a gateway group serves.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shared: Vec<String>,
    /// The gateways of that group. Empty while the SAN cannot read them from Ceph.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gateways: Vec<GatewayHost>,
}

/// A member of a gateway group.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct GatewayHost {
    /// The gateway's name in its group.
    pub name: String,
    /// Whether the gateway is running.
    pub up: bool,
    /// The gateway's host, once the gateway has published it.
    pub host: Option<Introduction>,
}

/// Makes a gateway a SAN of a cluster that got a disk from another gateway of the group. Needs no token.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct GatewayInvitation {
    /// The identity of that disk. Its epoch gate holds the key that verifies the signature.
    pub lun: String,
    /// The gateway's certificate in the cluster.
    pub membership: Membership,
    /// The cluster's signature of [`Self::to_be_signed`].
    pub signature: Hex<64>,
}

impl GatewayInvitation {
    /// The signed text.
    #[must_use]
    pub fn to_be_signed(membership: &Membership) -> String {
        let (authority, certificate) = (text(&membership.authority), text(&membership.certificate));
        format!(
            "sanctum gateway invitation\n{}\n{authority}\n{certificate}",
            membership.cluster
        )
    }
}

/// A LUN that a cluster may use.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct DiskGranted {
    /// The full name of the target. SANs of the first release omit it.
    #[serde(default)]
    pub target: Option<String>,
    /// What the unit says it is (`naa.…`).
    pub identity: String,
    /// The target's portals.
    pub portals: Vec<SocketAddr>,
    /// The account that nodes prove themselves with.
    #[serde(default)]
    pub chap_user: Option<String>,
    /// Its secret.
    #[serde(default)]
    pub chap_secret: Option<Sealed>,
    /// The account of virtual machines that log in to this LUN themselves.
    #[serde(default)]
    pub guests_user: Option<String>,
    /// Its secret.
    #[serde(default)]
    pub guests_secret: Option<Sealed>,
}

/// Asks a virtual machine something on the node that has it. The answer is a view of it, or a
/// [`GuestError`](crate::guests::GuestError).
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct AskGuest {
    /// Its role.
    pub role: String,
    /// What.
    pub ask: Ask,
    /// Copies of a question have the same number: nothing is done twice.
    pub number: u64,
}

/// When a member heard another one last.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct HeardOf {
    /// The term that the member is in.
    pub term: u64,
    /// How many milliseconds ago; `None`: never since its service started.
    pub ago: Option<u64>,
}

/// Bytes as text.
#[must_use]
pub fn text(bytes: &[u8]) -> String {
    BASE64.encode(bytes)
}

/// Text as bytes.
#[must_use]
pub fn bytes(text: &str) -> Option<Vec<u8>> {
    BASE64.decode(text).ok()
}
