//! Checks, formats and erases a witness LUN.

use cluster::model::NodeId;
use consensus::{ClusterId, Identity, Store};
use initiator::contents;
use scsi::reservation::Key;

use crate::attachment::{Attachment, lun_error};
use crate::claim::{claim, next_owner};
use crate::file::File;
use crate::host::{Error, Heartbeat, Lun};
use crate::layout::{self, HEAD_BYTES, Header};

/// A LUN is blank if its first and last bytes are zero, this many of each. All common formats have a signature there.
const BLANK_BYTES: usize = 4 << 20;

/// What a LUN that may become a witness holds.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Content {
    /// Nothing.
    Blank,
    /// A witness of this cluster, or what an interrupted removal has left of one.
    Witness,
}

impl Attachment {
    /// Only reads.
    ///
    /// # Errors
    /// The LUN holds something else, or is in use.
    #[boxed::future]
    pub async fn inspect(&self) -> Result<Content, Error> {
        let end = self.lun().facts().size() - BLANK_BYTES as u64;
        let head = self.read_at(0, BLANK_BYTES).await?;
        let tail = self.read_at(end, BLANK_BYTES).await?;
        let content = classify(self.header.cluster, &head, &tail).map_err(Error::InUse)?;
        let registrants = match self.lun().reservations().registrants().await {
            // The test of fencing reports an array without reservations.
            Err(initiator::OpError::Refused { .. }) => Vec::new(),
            result => result.map_err(lun_error)?,
        };
        let tag = self.header.tag();
        let is_own = |key: Key| cluster::key::parse(key.0).0 == tag;
        if let Some(other) = registrants.iter().find(|entry| !is_own(entry.key)) {
            let name = other.port.as_ref().map_or("unknown", |port| &port.name);
            let what = format!("a reservation key of another host ({name})");
            return Err(Error::InUse(what));
        }
        Ok(match registrants.is_empty() {
            true => content,
            false => Content::Witness,
        })
    }

    /// Fences the nodes, and returns this one's key. Checks the content before and after that.
    async fn take(&self, node: NodeId) -> Result<Heartbeat, Error> {
        self.inspect().await?;
        let heartbeat = Heartbeat::parse(&self.read_at(0, HEAD_BYTES).await?);
        let owner = next_owner(self, self.header.tag(), node, heartbeat).await?;
        claim(self, owner).await?;
        self.inspect().await?;
        Ok(Heartbeat { owner, counter: 0 })
    }

    /// Writes the header, and an empty store for the consensus `engine`. The reservation stays.
    ///
    /// # Errors
    /// As [`Self::inspect`], and the LUN fails.
    #[boxed::future]
    pub async fn format(&self, node: NodeId, engine: ClusterId) -> Result<(), Error> {
        let heartbeat = self.take(node).await?;
        // The header comes first, so that an interrupted format can be repeated.
        self.write_at(&[(0, &self.header.to_page())]).await?;
        self.write_heartbeat(heartbeat).await?;
        let identity = Identity {
            cluster: engine,
            voter: self.header.voter,
        };
        let file = File::new(self.clone(), 0);
        let created = boxed::spawn_blocking(move || Store::create_on(file, identity)).await;
        // An error of the LUN names the cause better.
        self.read_heartbeat().await?;
        created.map_err(lun_error)?.map_err(lun_error)
    }

    /// Makes the LUN of a former witness blank, and removes its reservation.
    ///
    /// # Errors
    /// As [`Self::format`].
    #[boxed::future]
    pub async fn erase(&self, node: NodeId) -> Result<(), Error> {
        let key = Key(self.take(node).await?.owner.0);
        let length = layout::parse_length(&self.read_at(0, HEAD_BYTES).await?);
        let zeros = vec![0; 1 << 20];
        // The header comes last, so that an interrupted erasure can be repeated.
        self.write_at(&[(layout::LENGTH, &layout::length_page(0))])
            .await?;
        for offset in (0..length.unwrap_or(0)).step_by(zeros.len()) {
            self.write_at(&[(layout::STORE + offset, &zeros)]).await?;
        }
        self.write_at(&[(0, &zeros[..HEAD_BYTES])]).await?;
        self.run(self.lun().reservations().withdraw(key)).await
    }
}

/// The error says what the LUN holds.
fn classify(cluster: u128, head: &[u8], tail: &[u8]) -> Result<Content, String> {
    let is_zero = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
    // Some formats leave the first sectors as they are.
    let is_rest_blank = is_zero(head.get(HEAD_BYTES..).unwrap_or_default()) && is_zero(tail);
    let names = contents::found(head, tail);
    match Header::parse(head) {
        Some(header) if header.cluster != cluster => {
            Err("the witness of another cluster".to_owned())
        }
        Some(_) if is_rest_blank => Ok(Content::Witness),
        None if is_rest_blank && is_zero(head) => Ok(Content::Blank),
        _ if names.is_empty() => Err("data of an unknown format".to_owned()),
        _ => Err(format!("data ({})", names.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use consensus::VoterId;

    use super::*;

    type Mark<'a> = (usize, &'a [u8]);

    #[test]
    fn only_blank_luns_and_own_witnesses_are_accepted() {
        let content = |marks: &[Mark<'_>]| {
            let mut lun = vec![0; 2 * BLANK_BYTES];
            for (offset, mark) in marks {
                lun[*offset..offset + mark.len()].copy_from_slice(mark);
            }
            let (head, tail) = lun.split_at(BLANK_BYTES);
            classify(1, head, tail)
        };
        let voter = VoterId(7);
        let [own, other] = [1, 2].map(|cluster| Header { cluster, voter }.to_page());
        let vmfs: Mark<'_> = (1 << 20, &[0x0d, 0xd0, 0x01, 0xc0]);
        assert_eq!(content(&[]), Ok(Content::Blank));
        assert_eq!(content(&[(0, &own)]), Ok(Content::Witness));
        let refused: [(&[Mark<'_>], &str); 6] = [
            (&[(0, &other)], "another cluster"),
            (&[(3, b"NTFS    ")], "NTFS"),
            (&[vmfs], "VMFS"),
            (&[(0, &own), vmfs], "VMFS"),
            (&[(5000, b"x")], "unknown"),
            (&[(2 * BLANK_BYTES - 1, b"x")], "unknown"),
        ];
        for (marks, what) in refused {
            assert!(content(marks).unwrap_err().contains(what), "{what}");
        }
    }
}
