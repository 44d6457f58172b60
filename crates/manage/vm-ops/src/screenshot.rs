//! Takes a picture of a VM's screen over VNC (RFC 6143), and stores it as a PNG file with 256 colors.

use std::io::{self, Write as _};
use std::path::PathBuf;

use api::{Result, problem};
use flate2::write::ZlibEncoder;
use node::connector::Duplex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::{Node, limits};

/// SetPixelFormat: one byte with 3 bits of red, 3 of green and 2 of blue.
const PIXEL_FORMAT: [u8; 20] = [0, 0, 0, 0, 8, 8, 0, 1, 0, 7, 0, 7, 0, 3, 5, 2, 0, 0, 0, 0];
/// SetEncodings: Raw and DesktopSize. QEMU learns the guest's resolution only once a client is connected.
const ENCODINGS: [u8; 12] = [2, 0, 0, 2, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0x21];
const DESKTOP_SIZE: i32 = -223;
/// FramebufferUpdateRequest for the whole screen.
const REQUEST: [u8; 10] = [3, 0, 0, 0, 0, 0, 0x7f, 0xff, 0x7f, 0xff];

struct Picture {
    size: [u16; 2],
    rows: Vec<Vec<u8>>,
}

fn path(node: &Node, uuid: &str) -> PathBuf {
    node.screenshots()
        .join(uuid.replace(|c: char| !c.is_ascii_hexdigit(), "") + ".png")
}

/// Stores the screen of the running VM `name` under `uuid`.
#[boxed::future]
pub(crate) async fn keep(node: &Node, name: &str, uuid: &str) -> io::Result<()> {
    let work = async { capture(&mut *node.screen(name).await.map_err(io::Error::other)?).await };
    let (picture, path) = (
        timeout(limits::SCREENSHOT_TIME, work).await??,
        path(node, uuid),
    );
    let write = move || {
        std::fs::create_dir_all(path.with_file_name(""))?;
        atomic_file::write(&path, &picture.png()?).map_err(io::Error::other)
    };
    tasks::blocking(write).await.map_err(io::Error::other)?
}

/// A screenshot that this node keeps, in Base64.
#[boxed::future]
pub async fn stored(node: Node, uuid: String) -> Result<String> {
    let path = path(&node, &uuid);
    let read = tasks::blocking(move || std::fs::read(path)).await?;
    read.map(|png| node::wire::text(&png))
        .map_err(|error| problem!(NotFound, "cannot read the screenshot: {error}"))
}

async fn skip(vnc: &mut dyn Duplex, bytes: u32) -> io::Result<()> {
    tokio::io::copy(&mut vnc.take(bytes.into()), &mut tokio::io::sink())
        .await
        .map(drop)
}

async fn send(vnc: &mut dyn Duplex, bytes: &[u8]) -> io::Result<()> {
    vnc.write_all(bytes).await?;
    vnc.flush().await
}

async fn pair(vnc: &mut dyn Duplex) -> io::Result<[u16; 2]> {
    Ok([vnc.read_u16().await?, vnc.read_u16().await?])
}

async fn capture(vnc: &mut dyn Duplex) -> io::Result<Picture> {
    // In version 3.3 the server chooses the security type, which is none. The connection is shared.
    skip(vnc, 12).await?;
    send(vnc, b"RFB 003.003\n\x01").await?;
    skip(vnc, 4).await?;
    let mut picture = Picture::new(pair(vnc).await?)?;
    skip(vnc, 16).await?;
    let name_bytes = vnc.read_u32().await?;
    skip(vnc, name_bytes).await?;
    send(vnc, &[&PIXEL_FORMAT[..], &ENCODINGS].concat()).await?;
    let mut complete = 0;
    // The first update can be the one that was prepared for the old resolution.
    while complete < 2 {
        send(vnc, &REQUEST).await?;
        let [0, count] = pair(vnc).await? else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        complete += 1;
        for _ in 0..count {
            let ([x, y], size) = (pair(vnc).await?.map(usize::from), pair(vnc).await?);
            if vnc.read_i32().await? == DESKTOP_SIZE {
                (picture, complete) = (Picture::new(size)?, 0);
                continue;
            }
            for y in y..y + usize::from(size[1]) {
                let row = picture
                    .rows
                    .get_mut(y)
                    .and_then(|row| row.get_mut(x..x + usize::from(size[0])));
                vnc.read_exact(row.ok_or(io::ErrorKind::InvalidData)?)
                    .await?;
            }
        }
    }
    Ok(picture)
}

impl Picture {
    fn new(size: [u16; 2]) -> io::Result<Self> {
        let [width, height] = size.map(usize::from);
        if width.max(height) > limits::SCREENSHOT_PIXELS_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        // QEMU sends groups of 16 pixels.
        Ok(Self {
            size,
            rows: vec![vec![0; width.next_multiple_of(16)]; height],
        })
    }

    fn png(&self) -> io::Result<Vec<u8>> {
        let mut pixels = ZlibEncoder::new(Vec::new(), flate2::Compression::default());
        for row in &self.rows {
            pixels.write_all(&[&[0], &row[..self.size[0].into()]].concat())?;
        }
        let header = [
            self.size.map(|it| u32::from(it).to_be_bytes()).concat(),
            vec![8, 3, 0, 0, 0],
        ]
        .concat();
        let palette = (0..=u8::MAX)
            .flat_map(|it| [(it >> 5) * 36, (it >> 2 & 7) * 36, (it & 3) * 85])
            .collect();
        let mut png = b"\x89PNG\r\n\x1a\n".to_vec();
        for (kind, data) in [
            (b"IHDR", header),
            (b"PLTE", palette),
            (b"IDAT", pixels.finish()?),
            (b"IEND", Vec::new()),
        ] {
            let (chunk, mut crc) = ([&kind[..], &data].concat(), flate2::Crc::new());
            crc.update(&chunk);
            png.extend(
                u32::try_from(data.len())
                    .map_err(io::Error::other)?
                    .to_be_bytes(),
            );
            png.extend(chunk.into_iter().chain(crc.sum().to_be_bytes()));
        }
        Ok(png)
    }
}
