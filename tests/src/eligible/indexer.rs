//! The options that an indexer of sparse attention needs, added to a case at random.

use super::{Case, Form, negative_infinity};
use crate::generators::pick;
use crate::key::TestKey;
use rand::RngExt;
use rand_chacha::ChaCha12Rng;

/// A row that no table has. Only segments that select nothing name it.
const NO_ROW: i16 = i16::MAX;

/// A page table. Its entries count down to 0, so that each stands for one place in it.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names are those of the request")]
pub struct Pages {
    /// The number of entries.
    pub len: usize,
    pub pitch: usize,
    pub page_size: usize,
    pub row_map: Option<Vec<i16>>,
}

impl Pages {
    /// The entries.
    #[must_use]
    pub fn entries(&self) -> Vec<i32> {
        (0..self.len as i32).rev().collect()
    }

    /// What the segment's row of the table translates to `written`.
    pub(super) fn untranslated(&self, segment: usize, written: u32) -> u32 {
        let (entry, within) = (written as usize / self.page_size, written as usize % self.page_size);
        let (place, row) =
            (self.len - 1 - entry, self.row_map.as_ref().map_or(segment, |map| map[segment] as usize));
        assert_eq!(
            place / self.pitch,
            row,
            "index {written} of segment {segment} is from another row of {self:?}"
        );
        (place % self.pitch * self.page_size + within) as u32
    }
}

impl<K: TestKey> Case<K> {
    pub(super) fn add_indexer_options(&mut self, rng: &mut ChaCha12Rng) {
        let segments = self.begins.len();
        (self.tells_raw_indices, self.tells_item_counts) = (rng.random(), rng.random());
        if rng.random_bool(0.05) {
            self.k = 0;
            self.ks.fill(0);
            [self.pitch, self.keys_pitch] = [(); 2].map(|()| pick(rng, &[0, 1, 3]));
        }
        if rng.random_bool(0.3) {
            (self.fills_to_pitch, self.fill) = (true, Some((K::from_bits64(77), 7777)));
            (self.pitch, self.keys_pitch) = (self.pitch.max(self.k), self.keys_pitch.max(self.k));
        }
        if self.form == Form::Rows && rng.random_bool(0.7) {
            self.add_starts(rng);
        }
        self.skips_negative_infinity = rng.random_bool(0.4);
        // Also in calls that must not skip them.
        if rng.random_bool(0.7) {
            let (share, run) = (pick(rng, &[0.02, 0.5, 0.98]), pick(rng, &[1, 1, 70]));
            for keys in self.keys.chunks_mut(run).filter(|_| rng.random_bool(share)) {
                keys.fill(K::from_bits64(negative_infinity::<K>()));
            }
        }
        if self.mask.is_some() && rng.random() {
            let rows = if self.each { rng.random_range(0..=segments) } else { 1 };
            self.mask.iter_mut().for_each(|words| words.truncate(rows * self.mask_pitch));
            self.mask_rows = Some(self.row_map(rng, -2, rows).into_iter().map(i32::from).collect());
        }
        if rng.random() {
            let page_size = pick(rng, &[1, 3, 64]);
            let pitch = (self.row + self.offset.unwrap_or(0) as usize) / page_size + 1;
            let rows = rng.random::<bool>().then(|| rng.random_range(1..=segments + 1));
            let row_map = rows.map(|rows| self.row_map(rng, 0, rows));
            // The buffer may end within a row.
            let len = rows.unwrap_or(segments) * pitch + rng.random_range(0..pitch);
            self.pages = Some(Pages { len, pitch, page_size, row_map });
        }
    }

    /// Shortens the rows at both ends, to one length or to several.
    fn add_starts(&mut self, rng: &mut ChaCha12Rng) {
        let same = rng.random::<bool>().then(|| rng.random_range(0..=self.row));
        let starts = self.begins.iter_mut().zip(&mut self.ends).map(|(begin, end)| {
            let len = same.unwrap_or_else(|| rng.random_range(0..=self.row));
            let start = rng.random_range(0..=self.row - len);
            *begin += start as u32;
            *end = *begin + len as u32;
            start as i64
        });
        self.starts = Some(starts.collect());
        // The buffer ends with the last row.
        self.keys.truncate(self.ends[self.ends.len() - 1] as usize * self.stride);
    }

    /// For each segment a number from `least` on and below `rows`.
    fn row_map(&self, rng: &mut ChaCha12Rng, least: i16, rows: usize) -> Vec<i16> {
        let is_idle = |segment: usize| self.k_of(segment) == 0 || self.begins[segment] == self.ends[segment];
        let row = |segment| if is_idle(segment) { NO_ROW } else { rng.random_range(least..rows as i16) };
        (0..self.begins.len()).map(row).collect()
    }
}
