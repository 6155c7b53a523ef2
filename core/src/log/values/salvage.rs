//! Recognizes values by the checksums in their rows: in damaged blocks, which can contain thousands of intact ones, in an adopted
//! segment whose map is damaged, and in the log of a member that does not know yet which of its entries are committed.

use super::damage::Site;
use super::file::ValueFile;
use super::locate::by_content;
use super::repair::{COPY_BYTES_MAX, InMemory};
use super::{Root, SHARED, ValueFiles};
use crate::codec;
use crate::hash;
use crate::log::{Disk, LogError};
use crate::value::{Block, Patch, Ranges, Unreadable, Value, ValueRef, ValueSource};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Unchecked bytes, and the source of all other addresses.
struct Unchecked<'a, S>(&'a Block, S);

impl<S: ValueSource> ValueSource for Unchecked<'_, S> {
    fn read(&mut self, address: u64) -> Result<&[u8], Unreadable> {
        self.0.get(address).map_or_else(|| self.1.read(address), Ok)
    }
}

impl<D: Disk> ValueFiles<D> {
    /// Returns the references of the base to these addresses, or `None` if its rows cannot be read now.
    fn references(&self, base: &Root, wanted: &Ranges) -> Option<Vec<ValueRef>> {
        let is_wanted = |it: &ValueRef| {
            wanted.overlaps(&it.range()) && Value::Stored(*it).len() as u64 <= COPY_BYTES_MAX
        };
        let mut found = Vec::new();
        for rows in self.rows(base.meta.as_deref()?).ok()? {
            found.extend(codec::possible_references(&rows.ok()?).filter(is_wanted));
        }
        Some(found)
    }

    /// Adds the values in entries of a log to a patch. Returns `None` if the rows cannot be read now.
    pub(super) fn add_logged(
        &self,
        patch: &mut Patch,
        base: &Root,
        entries: &[Bytes],
    ) -> Option<()> {
        let wanted = by_content(&self.references(base, patch.lacking())?);
        // A client can choose two payloads with the same checksum. Neither of them is taken then.
        let mut found = BTreeMap::<u64, Option<&[u8]>>::new();
        for bytes in entries.iter().flat_map(|it| codec::possible_strings(it)) {
            let same_len = wanted.get(&bytes.len());
            let addresses = same_len.and_then(|alike| alike.get(&hash::fold_bytes(0, bytes)));
            for address in addresses.into_iter().flatten() {
                let first = found.entry(*address).or_insert(Some(bytes));
                first.take_if(|first| *first != bytes);
            }
        }
        for (address, unambiguous) in found {
            if let Some(bytes) = unambiguous {
                let mut block = Block::default();
                block.push(address, bytes);
                patch.add(&block);
            }
        }
        Some(())
    }

    /// Returns the files that may still have values of a damaged part.
    ///
    /// # Errors
    /// The damaged file exists and cannot be opened.
    pub(super) fn remains_of(&self, site: &Site) -> Result<Vec<Arc<ValueFile>>, LogError> {
        let all = self.view().files;
        let is_unmapped = |file: &&Arc<ValueFile>| file.is_unlisted && file.segment.is_some();
        let files = match site {
            Site::File(file) => vec![file],
            Site::Gaps => all.iter().filter(is_unmapped).collect(),
            Site::Snapshot(_) | Site::Log(_) => Vec::new(),
        };
        let mut remains = Vec::new();
        for file in files {
            if file.has_remains(self.disk())? {
                remains.push(Arc::clone(file));
            }
        }
        Ok(remains)
    }

    /// Returns the wanted addresses of some files whose values match their rows, or `None` if they or the rows cannot be read now.
    pub(super) fn salvage(
        &self,
        files: &[Arc<ValueFile>],
        base: &Root,
        wanted: &Ranges,
    ) -> Option<Block> {
        let mut unchecked = Patch::new(wanted.clone());
        for file in files {
            for at in (0..file.blocks.len()).filter(|at| wanted.overlaps(&file.blocks[*at].span)) {
                unchecked.add(&file.read_unchecked(self.disk(), at)?);
            }
            // These addresses are in a damaged part of the map.
            if file.segment.is_some() && !unchecked.lacking().is_empty() {
                self.add_logged(&mut unchecked, base, &file.read_frames(self.disk())?)?;
            }
        }
        let unchecked = unchecked.into_block();
        let mut source = Unchecked(&unchecked, self.view().scanner());
        let intact = self.references(base, wanted)?.into_iter().filter(|value| {
            let mut bytes = Vec::new();
            source.read_into(value.range(), &mut bytes).is_ok() && value.matches(&bytes)
        });
        let mut patch = Patch::new(intact.map(|value| value.range()).collect());
        patch.add(&unchecked);
        Some(patch.into_block())
    }

    /// Returns the values in the known damage that this node cannot repair alone. It changes no file.
    pub(crate) fn beyond_repair(&self) -> Ranges {
        let state = self.state();
        let sites = state.damaged.values().map(|it| &it.site);
        let sites = Vec::from_iter(sites.map(|it| (it.clone(), state.wanted(it).within(SHARED))));
        let base = state.base.clone();
        drop(state);
        let lacking = sites.into_iter().map(|(site, mut wanted)| {
            for chunk in wanted.chunks(COPY_BYTES_MAX) {
                wanted = wanted.without(self.find(&InMemory::default(), &chunk).block.ranges());
            }
            let files = self.remains_of(&site).unwrap_or_default();
            let intact = self.salvage(&files, &base, &wanted).unwrap_or_default();
            wanted.without(intact.ranges())
        });
        Ranges::union(&Vec::from_iter(lacking))
    }
}
