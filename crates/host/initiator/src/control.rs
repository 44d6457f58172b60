//! Short sessions of the control plane: which targets a portal has, which LUNs a target has.
//!
//! They move little data and end soon, so they run on the runtime that asks, not on a shard. Their
//! ISID is the consumer's with a path number from [`PATH`] down, so that they never reinstate a path's session.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::Instant;

use futures_util::stream::{FuturesUnordered, StreamExt};
use iscsi::initiator::{
    Cdb, Completion, Connection, Event, LoginStatus, LogoutReason, Request, Settings,
};
use ring::SharedBuffer;
use rustix::rand::{GetRandomFlags, getrandom};
use scsi::client::{self, ReadAction, Registrant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::config::{Chap, Isid, Login, Portal, lun_number};
use crate::core::chap_login;
use crate::error::{AttachError, DiscoverError};
use crate::limits;
use crate::service::Initiator;

/// Path number in the ISID of short sessions: above all paths of an attachment.
const PATH: u8 = 15;

/// The lowest such number. Concurrent logins need different ISIDs, or they would reinstate each other.
const PATH_MIN: u8 = 8;

const _: () = assert!(limits::PATHS_MAX <= PATH_MIN as usize);

/// A portal to be asked for its targets.
#[derive(Clone, Debug)]
pub struct Discovery {
    /// Where.
    pub portal: SocketAddr,
    /// InitiatorName.
    pub initiator_name: String,
    /// The consumer's ISID.
    pub isid: Isid,
    /// Authentication.
    pub chap: Option<Chap>,
}

/// A target that a portal told of.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Found {
    /// Its name.
    pub target_name: String,
    /// Its portals; those whose address is a host name, or makes no sense, are left out.
    pub portals: Vec<Portal>,
}

/// A LUN that a target has.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LunFound {
    /// As SAM writes it.
    pub lun: u64,
    /// Its number; `None` for forms of more than one level, which cannot be attached.
    pub number: Option<u16>,
    /// SCSI device type: 0 disk, 5 optical drive.
    pub device_type: u8,
    /// Vendor.
    pub vendor: String,
    /// Product.
    pub product: String,
    /// Revision.
    pub revision: String,
    /// Unit serial number.
    pub serial: String,
    /// As [`crate::Facts::identity`].
    pub identity: String,
    /// Size in bytes and of a logical block; `None` where it does not tell (no medium, not ready).
    pub size: Option<(u64, u32)>,
}

/// How a short session failed.
#[derive(Debug)]
enum Trouble {
    Connect(String),
    Refused(String),
    Protocol(String),
    Ended(String),
}

impl Trouble {
    fn text(self) -> String {
        match self {
            Self::Connect(why) | Self::Refused(why) | Self::Protocol(why) | Self::Ended(why) => why,
        }
    }
}

#[derive(Debug, Default)]
struct Out(Vec<u8>);

impl iscsi::Output for Out {
    type Payload = SharedBuffer;

    fn bytes(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn payload(&mut self, payload: SharedBuffer, range: Range<usize>) {
        self.0
            .extend_from_slice(payload.get(range).unwrap_or_default());
    }
}

/// One short session.
struct Session {
    stream: TcpStream,
    engine: Connection<SharedBuffer>,
    out: Out,
    buffer: Vec<u8>,
}

impl Session {
    async fn login(portal: SocketAddr, settings: Settings) -> Result<Self, Trouble> {
        let stream = TcpStream::connect(portal)
            .await
            .map_err(|error| Trouble::Connect(error.to_string()))?;
        let mut session = Self {
            stream,
            engine: Connection::new(settings, now()),
            out: Out::default(),
            buffer: vec![0; 64 * 1024],
        };
        session.engine.start(&mut session.out);
        session
            .run(|event| match event {
                Event::LoggedIn { .. } => Some(Ok(())),
                Event::LoginFailed {
                    status,
                    code,
                    redirect,
                } => {
                    let refused = match (status, redirect) {
                        (_, Some(to)) => format!("the target redirects to {to}; use that portal"),
                        (Some(LoginStatus::AuthenticationFailure), _) => {
                            "authentication failed; check the CHAP account (--chap-user) and secret"
                                .to_owned()
                        }
                        (Some(status), _) => format!("login status {status:?} ({code:#06x})"),
                        (None, _) => format!("login status {code:#06x}"),
                    };
                    Some(Err(Trouble::Refused(refused)))
                }
                _ => None,
            })
            .await?;
        Ok(session)
    }

    /// Sends what there is, and takes events until `wanted` has what it wants.
    async fn run<T>(
        &mut self,
        mut wanted: impl FnMut(Event<'_>) -> Option<Result<T, Trouble>>,
    ) -> Result<T, Trouble> {
        loop {
            let bytes = std::mem::take(&mut self.out.0);
            self.stream
                .write_all(&bytes)
                .await
                .map_err(|error| Trouble::Ended(error.to_string()))?;
            let count = self
                .stream
                .read(&mut self.buffer)
                .await
                .map_err(|error| Trouble::Ended(error.to_string()))?;
            if count == 0 {
                let why = "the target closed the connection".to_owned();
                return Err(Trouble::Ended(why));
            }
            let mut input = self.buffer.get(..count).unwrap_or_default();
            let mut found = None;
            while let Some(event) = self
                .engine
                .next(now(), &mut input, &mut self.out)
                .map_err(|fatal| Trouble::Protocol(fatal.to_string()))?
            {
                if found.is_none() {
                    found = wanted(event);
                }
            }
            if let Some(found) = found {
                return found;
            }
        }
    }

    /// A command that reads; unit attentions are taken note of by asking again.
    async fn command(
        &mut self,
        lun: u64,
        cdb: [u8; 16],
        len: u32,
    ) -> Result<(Completion, Vec<u8>), Trouble> {
        for _ in 0..limits::ATTENTIONS_MAX {
            let request = Request::read(lun, Cdb::new(cdb), len);
            self.engine
                .send_command(request, &mut self.out)
                .map_err(|error| Trouble::Protocol(error.to_string()))?;
            let mut data = Vec::new();
            let completion = self
                .run(|event| match event {
                    Event::Data { bytes, .. } => {
                        data.extend_from_slice(bytes);
                        None
                    }
                    Event::Done(completion) => Some(Ok(completion)),
                    Event::Rejected { reason, .. } => Some(Err(Trouble::Protocol(format!(
                        "the target rejected a PDU: {reason:?}"
                    )))),
                    _ => None,
                })
                .await?;
            let sense = client::sense(&completion.sense);
            if sense.is_none_or(|sense| sense.key != 6) {
                return Ok((completion, data));
            }
        }
        Err(Trouble::Protocol(
            "too many consecutive unit attentions".to_owned(),
        ))
    }

    /// An answer to PERSISTENT RESERVE IN; none where the unit does not know the question.
    async fn reserved(&mut self, lun: u64, what: ReadAction) -> Result<Option<Vec<u8>>, Trouble> {
        let len = limits::REPORT_BYTES_MAX;
        let cdb = client::reserve_in(what, u16::try_from(len).unwrap_or(u16::MAX));
        let (completion, data) = self.command(lun, cdb, len).await?;
        let refused = client::sense(&completion.sense).is_some_and(|sense| sense.key == 5);
        match completion.status {
            0 => Ok(Some(data)),
            _ if refused => Ok(None),
            status => Err(Trouble::Protocol(format!(
                "PERSISTENT RESERVE IN failed with status {status:#04x}"
            ))),
        }
    }

    /// Logs out; a target that does not answer is left all the same.
    async fn logout(mut self) {
        let reason = LogoutReason::CloseSession;
        if self.engine.logout(reason, 0, &mut self.out).is_ok() {
            let answered = self.run(|event| match event {
                Event::LoggedOut { .. } => Some(Ok(())),
                _ => None,
            });
            let _ = tokio::time::timeout(limits::LOGOUT_TIMEOUT, answered).await;
        }
    }
}

fn with_chap(mut settings: Settings, chap: Option<&Chap>) -> Result<Settings, Trouble> {
    let mut entropy = [0; 32];
    match getrandom(&mut entropy, GetRandomFlags::empty()) {
        Ok(32) => {}
        _ => {
            return Err(Trouble::Protocol(
                "cannot get random bytes from the kernel".to_owned(),
            ));
        }
    }
    settings.chap = chap.map(|chap| chap_login(chap, entropy));
    settings.login_timeout = limits::LOGIN_TIMEOUT;
    settings.nop_interval = std::time::Duration::ZERO;
    Ok(settings)
}

impl Initiator {
    /// Asks a portal for its targets.
    ///
    /// # Errors
    /// [`DiscoverError`].
    #[boxed::future]
    pub async fn discover(&self, what: &Discovery) -> Result<Vec<Found>, DiscoverError> {
        match targets_of(what, what.chap.as_ref()).await {
            // A portal that tells everybody does not prove itself to anybody.
            Err(DiscoverError::Refused { .. })
                if what.chap.as_ref().is_some_and(|chap| chap.mutual.is_some()) =>
            {
                targets_of(what, None).await
            }
            found => found,
        }
    }

    /// Which LUNs a target has, through the first portal that answers.
    ///
    /// # Errors
    /// [`AttachError`].
    #[boxed::future]
    pub async fn report_luns(&self, login: &Login) -> Result<Vec<LunFound>, AttachError> {
        let (portal, mut session) = reach(login).await?;
        let found = within(portal, luns(&mut session)).await?;
        session.logout().await;
        Ok(found)
    }
}

async fn targets_of(what: &Discovery, chap: Option<&Chap>) -> Result<Vec<Found>, DiscoverError> {
    let portal = what.portal;
    let asked = async {
        let isid = what.isid.of_path(PATH);
        let settings = Settings::discovery(&what.initiator_name, isid.0);
        let mut settings = with_chap(settings, chap)?;
        if let Some(chap) = &mut settings.chap {
            // Many portals ask for proof at their targets alone.
            chap.optional = true;
        }
        let mut session = Session::login(portal, settings).await?;
        session
            .engine
            .send_targets("All", &mut session.out)
            .map_err(|error| Trouble::Protocol(error.to_string()))?;
        let records = session
            .run(|event| match event {
                Event::Targets(records) => Some(Ok(records)),
                _ => None,
            })
            .await?;
        session.logout().await;
        Ok(records)
    };
    let records = match tokio::time::timeout(limits::CONTROL_TIMEOUT, asked).await {
        Ok(Ok(records)) => records,
        Ok(Err(Trouble::Connect(why))) => return Err(DiscoverError::Connect { portal, why }),
        Ok(Err(Trouble::Refused(why))) => return Err(DiscoverError::Refused { portal, why }),
        Ok(Err(Trouble::Protocol(why) | Trouble::Ended(why))) => {
            return Err(DiscoverError::Protocol { portal, why });
        }
        Err(_) => return Err(DiscoverError::Timeout { portal }),
    };
    let found = records.into_iter().map(|record| Found {
        target_name: record.name,
        portals: record
            .addresses
            .iter()
            .filter_map(|text| portal_of(text))
            .collect(),
    });
    Ok(found.collect())
}

/// Who is registered with a unit and holds its reservation, asked through the first portal that answers:
/// for a host that uses the unit by another initiator than this one. Nobody where the unit does no
/// persistent reservations.
///
/// # Errors
/// [`AttachError`].
#[boxed::future]
pub async fn registrants(login: &Login, lun: u16) -> Result<Vec<Registrant>, AttachError> {
    let (portal, mut session) = reach(login).await?;
    let told = within(portal, reserved(&mut session, scsi::sam_lun(lun))).await?;
    session.logout().await;
    Ok(told)
}

async fn reserved(session: &mut Session, lun: u64) -> Result<Vec<Registrant>, Trouble> {
    let bad = |bad: client::BadAnswer| Trouble::Protocol(bad.to_string());
    if let Some(data) = session.reserved(lun, ReadAction::FullStatus).await? {
        return Ok(client::full_status(&data).map_err(bad)?.1);
    }
    let keys = session.reserved(lun, ReadAction::Keys).await?;
    let holder = session.reserved(lun, ReadAction::Reservation).await?;
    let (Some(keys), Some(holder)) = (keys, holder) else {
        return Ok(Vec::new());
    };
    let keys = client::keys(&keys).map_err(bad)?.keys;
    let holder = client::reservation(&holder).map_err(bad)?.reservation;
    Ok(client::registrants(&keys, holder))
}

/// A session with the first portal that accepts the login. A silent portal delays the next one only briefly.
async fn reach(login: &Login) -> Result<(SocketAddr, Session), AttachError> {
    let mut last = AttachError::Invalid("at least one portal is required");
    let portals = login.portals.iter().take(limits::PORTALS_MAX);
    let mut portals = portals.zip((PATH_MIN..=PATH).rev().cycle());
    let mut logins = FuturesUnordered::new();
    loop {
        if let Some((portal, path)) = portals.next() {
            logins.push(within(portal.address, log_in(login, portal.address, path)));
        }
        match tokio::time::timeout(limits::NEXT_PORTAL_AFTER, logins.next()).await {
            Ok(Some(Ok(reached))) => return Ok(reached),
            // A refusal explains more than another portal's silence.
            Ok(Some(Err(error))) if !matches!(last, AttachError::Refused { .. }) => last = error,
            Ok(None) => return Err(last),
            _ => {}
        }
    }
}

async fn log_in(
    login: &Login,
    portal: SocketAddr,
    path: u8,
) -> Result<(SocketAddr, Session), Trouble> {
    let isid = login.isid.of_path(path);
    let mut settings = Settings::new(&login.initiator_name, &login.target_name, isid.0);
    settings.offer = login.offer();
    let settings = with_chap(settings, login.chap.as_ref())?;
    Ok((portal, Session::login(portal, settings).await?))
}

/// Work of a short session, within its bound.
async fn within<T>(
    portal: SocketAddr,
    work: impl Future<Output = Result<T, Trouble>>,
) -> Result<T, AttachError> {
    let late = |why: String| AttachError::Timeout {
        last: format!("{portal}: {why}"),
    };
    match tokio::time::timeout(limits::CONTROL_TIMEOUT, work).await {
        Ok(Ok(done)) => Ok(done),
        Ok(Err(Trouble::Refused(reason))) => Err(AttachError::Refused { reason }),
        Ok(Err(trouble)) => Err(late(trouble.text())),
        Err(_) => Err(late("timed out waiting for a response".to_owned())),
    }
}

async fn luns(session: &mut Session) -> Result<Vec<LunFound>, Trouble> {
    let len = limits::REPORT_BYTES_MAX;
    let (completion, data) = session.command(0, client::report_luns(len), len).await?;
    if completion.status != 0 {
        let why = format!("REPORT LUNS failed with status {:#04x}", completion.status);
        return Err(Trouble::Protocol(why));
    }
    let luns = client::luns(&data).map_err(|bad| Trouble::Protocol(bad.to_string()))?;
    let mut found = Vec::new();
    for lun in luns.into_iter().take(limits::LUNS_MAX) {
        found.extend(look_at(session, lun).await?);
    }
    Ok(found)
}

/// What a unit says of itself; `None` where there is none after all.
async fn look_at(session: &mut Session, lun: u64) -> Result<Option<LunFound>, Trouble> {
    let (completion, data) = session
        .command(lun, client::inquiry_standard(255), 255)
        .await?;
    let Ok(inquiry) = client::inquiry(&data) else {
        return Ok(None);
    };
    if completion.status != 0 || inquiry.qualifier != 0 {
        return Ok(None);
    }
    let (_, serial) = session
        .command(lun, client::inquiry_page(0x80, 255), 255)
        .await?;
    let (_, page) = session
        .command(lun, client::inquiry_page(0x83, 1024), 1024)
        .await?;
    let (completion, capacity) = session.command(lun, client::read_capacity(32), 32).await?;
    let serial = client::serial(&serial).unwrap_or_default();
    let identity = client::identification(&page)
        .ok()
        .and_then(|page| page.unit);
    let capacity = client::capacity(&capacity)
        .ok()
        .filter(|_| completion.status == 0);
    Ok(Some(LunFound {
        lun,
        number: lun_number(lun),
        device_type: inquiry.device_type,
        vendor: inquiry.vendor,
        product: inquiry.product,
        revision: inquiry.revision,
        identity: identity.unwrap_or_else(|| serial.clone()),
        serial,
        size: capacity.map(|c| (c.blocks * u64::from(c.block), c.block)),
    }))
}

/// `address:port,tag`.
fn portal_of(text: &str) -> Option<Portal> {
    let (address, group) = match text.rsplit_once(',') {
        Some((address, group)) => (address, group.trim().parse().ok()),
        None => (text, None),
    };
    let address = match address.parse() {
        Ok(address) => address,
        Err(_) => SocketAddr::new(address.trim_matches(['[', ']']).parse().ok()?, 3260),
    };
    Some(Portal { address, group })
}

/// The runtime's clock.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}
