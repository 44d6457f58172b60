//! The enumeration of a directory over several QUERY_DIRECTORY requests (3.3.5.18).

use std::sync::Arc;

use crate::host::{Entry, Host, Metadata};
use crate::info::directory::Layout;
use crate::name;
use crate::status::Status;
use crate::wildcard::{Pattern, WILDCARDS};
use crate::wire::Records;

pub(crate) struct Search {
    /// The pattern as the client sent it.
    pub(crate) text: String,
    /// `None` if all entries match.
    pattern: Option<Pattern>,
    directory: Metadata,
    /// Those of `.` and `..` that have not been returned yet.
    dots: &'static [&'static str],
    entries: Arc<[Entry]>,
    position: usize,
    /// The status of a request that finds nothing.
    end: Status,
}

impl Search {
    pub(crate) fn start<H: Host>(
        host: &mut H,
        directory: &H::File,
        text: String,
    ) -> Result<Self, Status> {
        let (pattern, dots, entries): (_, &'static [&'static str], _) = match text.as_str() {
            "" | "*" | "*.*" => (None, &[".", ".."], host.list(directory)?),
            "." => (None, &["."], Arc::default()),
            ".." => (None, &[".."], Arc::default()),
            text if text.contains(WILDCARDS) => (
                Some(Pattern::new(text)?),
                &[".", ".."],
                host.list(directory)?,
            ),
            text => {
                name::check_component(text)?;
                (None, &[], host.find(directory, text)?.into_iter().collect())
            }
        };
        Ok(Self {
            text,
            pattern,
            directory: Metadata {
                is_hidden: false,
                ..host.metadata(directory)?
            },
            dots,
            entries,
            position: 0,
            end: Status::NO_SUCH_FILE,
        })
    }

    /// The number of entries that this search keeps in memory.
    pub(crate) fn held(&self) -> usize {
        self.entries.len()
    }

    fn current(&self) -> Option<(&str, &Metadata)> {
        if let Some(&dots) = self.dots.first() {
            return Some((dots, &self.directory));
        }
        let entry = self.entries.get(self.position)?;
        Some((&entry.name, &entry.metadata))
    }

    fn advance(&mut self) {
        match self.dots {
            [_, rest @ ..] => self.dots = rest,
            [] => self.position = self.position.saturating_add(1),
        }
        if self.position >= self.entries.len() {
            self.entries = Arc::default();
        }
    }

    /// Encodes the next entries that fit. If not even one fits, returns that entry whole and does not advance.
    pub(crate) fn next_page(
        &mut self,
        layout: Layout,
        room: usize,
        single: bool,
    ) -> Result<Vec<u8>, Status> {
        let end = std::mem::replace(&mut self.end, Status::NO_MORE_FILES);
        let (mut page, mut record) = (Records::<8>::default(), Vec::new());
        while let Some((name, metadata)) = self.current() {
            if self
                .pattern
                .as_ref()
                .is_none_or(|pattern| pattern.matches(name))
            {
                record.clear();
                layout.encode(name, metadata, &mut record);
                if !page.push(&record, room) {
                    break;
                }
            }
            self.advance();
            if single && !page.bytes.is_empty() {
                break;
            }
        }
        [page.bytes, record]
            .into_iter()
            .find(|bytes| !bytes.is_empty())
            .ok_or(end)
    }
}
