//! Whole iSCSI PDUs on a TCP connection. QEMU and a Sanctum SAN never negotiate digests.

use std::io;

use iscsi::pdu::{BHS_LEN, Header, Opcode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

pub(super) type Reader = BufReader<OwnedReadHalf>;

pub(super) struct Connection {
    pub(super) reader: Reader,
    pub(super) writer: OwnedWriteHalf,
}

impl Connection {
    pub(super) fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        let (reader, writer) = stream.into_split();
        let reader = BufReader::new(reader);
        Ok(Self { reader, writer })
    }
}

#[derive(Clone)]
pub(super) struct Pdu {
    pub(super) header: Header,
    /// The whole PDU, including the header. The length field limits it to about 16 MiB.
    bytes: Vec<u8>,
}

impl Pdu {
    pub(super) fn new(header: Header) -> Self {
        let bytes = header.0.to_vec();
        Self { header, bytes }
    }

    pub(super) async fn read(reader: &mut Reader) -> io::Result<Self> {
        let mut header = Header([0; BHS_LEN]);
        reader.read_exact(&mut header.0).await?;
        let data_len = header.data_len().next_multiple_of(4) as usize;
        let mut bytes = vec![0_u8; BHS_LEN + header.ahs_len() + data_len];
        bytes[..BHS_LEN].copy_from_slice(&header.0);
        reader.read_exact(&mut bytes[BHS_LEN..]).await?;
        Ok(Self { header, bytes })
    }

    pub(super) async fn write(&self, writer: &mut OwnedWriteHalf) -> io::Result<()> {
        writer.write_all(&self.bytes).await
    }

    fn data(&self) -> &[u8] {
        &self.bytes[BHS_LEN + self.header.ahs_len()..]
    }

    /// Fails if this login response is a refusal or a redirect.
    pub(super) fn check_login(&self) -> io::Result<()> {
        match (self.header.0[36], self.header.0[37]) {
            (0, _) => Ok(()),
            (class, detail) => Err(io::Error::other(format!(
                "the gateway refused the login with status {class:02x}{detail:02x}"
            ))),
        }
    }

    /// The portal group tag in the first login response.
    pub(super) fn portal_group(&self) -> io::Result<u16> {
        let text = String::from_utf8_lossy(self.data());
        text.split('\0')
            .find_map(|pair| pair.strip_prefix("TargetPortalGroupTag="))
            .and_then(|tag| tag.parse().ok())
            .ok_or_else(|| io::Error::other("the gateway sent no portal group tag"))
    }

    /// Whether this is a SCSI response with the status GOOD.
    pub(super) fn is_good(&self) -> bool {
        self.header.opcode() == Some(Opcode::ScsiResponse) && self.header.0[2..4] == [0, 0]
    }

    /// Whether this is a SCSI response with a temporary NOT READY: becoming ready, in transition, or unavailable.
    pub(super) fn is_not_ready(&self) -> bool {
        if self.header.opcode() != Some(Opcode::ScsiResponse) {
            return false;
        }
        // The sense data follows its length, in descriptor or fixed format.
        let (key, code) = match self.data().get(2..).unwrap_or_default() {
            [0x72, key, code @ ..] => (*key, code),
            [0x70 | 0xf0, _, key, rest @ ..] => (*key, rest.get(9..).unwrap_or_default()),
            _ => return false,
        };
        key & 0x0f == 0x02 && matches!(code, [0x04, 0x01 | 0x0a | 0x0c, ..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_not_ready(opcode: Opcode, sense: &[u8]) -> bool {
        let mut pdu = Pdu::new(Header::new(opcode));
        pdu.bytes.extend([0, u8::try_from(sense.len()).unwrap()]);
        pdu.bytes.extend(sense);
        pdu.is_not_ready()
    }

    #[test]
    fn only_a_temporary_not_ready_is_withheld() {
        for (key, qualifier, withheld) in [
            (2, 0x0a, true),
            (2, 0x0c, true),
            (2, 0x1b, false),
            (6, 0x0a, false),
        ] {
            let fixed = [0x70, 0, key, 0, 0, 0, 0, 6, 0, 0, 0, 0, 4, qualifier];
            let descriptor = [0x72, key, 4, qualifier];
            assert_eq!(is_not_ready(Opcode::ScsiResponse, &fixed), withheld);
            assert_eq!(is_not_ready(Opcode::ScsiResponse, &descriptor), withheld);
            assert!(!is_not_ready(Opcode::ScsiResponse, &fixed[..13]));
            assert!(!is_not_ready(Opcode::DataIn, &fixed));
        }
    }
}
