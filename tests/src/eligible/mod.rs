//! Requests in which not every key may be selected, or not in its usual order: cases, and the answer by a
//! full sort.

mod buffers;
mod calls;
mod indexer;
mod limits;
mod sparse;

use crate::generators::{Distribution, keys, log_uniform, pick, rng};
use crate::key::TestKey;
use crate::request::Direction;
pub use buffers::Neighbour;
pub use calls::outputs_agree;
use cluster_topk::NanOrder;
use cluster_topk::requirement::{Contract, Determinism, OutputOrdering, TieBreak};
use core::cmp::Ordering;
use core::ops::RangeInclusive;
pub use indexer::Pages;
pub use limits::{Part, Shape};
use rand::RngExt;
use rand_chacha::ChaCha12Rng;

/// How the segments lie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// Rows of one pitch. They fill it, unless they have starts.
    Rows,
    /// One behind the other.
    Ragged,
    /// Anywhere.
    Windows,
    /// Side by side, as lines of an array.
    Axis,
}

/// A request for keys and `u32` indices, and the keys.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names are those of the request")]
pub struct Case<K> {
    pub seed: u64,
    pub keys: Vec<K>,
    pub form: Form,
    pub begins: Vec<u32>,
    pub ends: Vec<u32>,
    /// Segments side by side along an axis, else 1.
    pub inner: usize,
    pub stride: usize,
    /// An immediate, or the upper bound of `ks`.
    pub k: usize,
    /// No deferred `k`, one for all segments, or one for each.
    pub ks: Vec<u32>,
    pub pitch: usize,
    pub keys_pitch: usize,
    pub direction: Direction,
    pub contract: Contract,
    /// Words for all segments or, where `each`, for each.
    pub mask: Option<Vec<u32>>,
    pub each: bool,
    pub mask_pitch: usize,
    pub first: usize,
    pub last: usize,
    pub nans: NanOrder,
    pub by_magnitude: bool,
    /// What is added to indices.
    pub offset: Option<u32>,
    pub fill: Option<(K, u32)>,
    pub tells_kth: bool,
    /// Whether the k-th key comes with its number of ties.
    pub tells_ties: bool,
    /// The keys of a pitch, if the segments are rows.
    pub row: usize,
    /// Whether the call states `row` as the greatest length even if the host could do without: lengths of
    /// rows are then deferred, and other segments have a `max_length`.
    pub states_bound: bool,
    pub starts: Option<Vec<i64>>,
    /// The row map of the mask.
    pub mask_rows: Option<Vec<i32>>,
    pub pages: Option<Pages>,
    pub skips_negative_infinity: bool,
    pub fills_to_pitch: bool,
    pub tells_raw_indices: bool,
    pub tells_item_counts: bool,
}

/// What an output holds before.
pub const UNTOUCHED: u32 = 0xDEAD_BEEF;

/// The bits of +∞. For integers they are those of a float of their width.
fn infinity<K: TestKey>() -> u64 {
    match K::BITS {
        8 => 0x78,
        16 if K::NAME == "bf16" => 0x7f80,
        16 => 0x7c00,
        32 => 0x7f80_0000,
        _ => 0x7ff0 << 48,
    }
}

/// The bits of −∞, likewise.
fn negative_infinity<K: TestKey>() -> u64 {
    infinity::<K>() | 1 << (K::BITS - 1)
}

/// A number that grows with the absolute value of a key.
fn magnitude<K: TestKey>(key: K) -> u64 {
    let unused = 64 - K::BITS;
    match K::NAME.as_bytes()[0] {
        b'u' => key.bits(),
        b'i' => ((key.bits() << unused) as i64 >> unused).unsigned_abs(),
        _ => key.bits() << unused << 1,
    }
}

impl<K: TestKey> Case<K> {
    /// The case of a seed, whose longest segment has one of `lengths` keys.
    #[must_use]
    pub fn of(seed: u64, lengths: RangeInclusive<usize>) -> Self {
        Self::with_width(seed, lengths, 4)
    }

    /// The same with up to `width` segments side by side along an axis, and up to `width` + 1 segments of the
    /// other forms.
    #[must_use]
    pub fn with_width(seed: u64, lengths: RangeInclusive<usize>, width: usize) -> Self {
        let rng = &mut rng(seed);
        let form = pick(rng, &[Form::Rows, Form::Ragged, Form::Windows, Form::Axis]);
        let inner = if form == Form::Axis { rng.random_range(1..width + 1) } else { 1 };
        let segments = inner * rng.random_range(1..if form == Form::Axis { 3 } else { width + 2 });
        let row = lengths.start() + log_uniform(rng, lengths.end() - lengths.start());
        let k = log_uniform(rng, row + 2).max(1);
        Self::generate(seed, rng, form, inner, Shape { segments, row, k })
    }

    fn generate(seed: u64, rng: &mut ChaCha12Rng, form: Form, inner: usize, shape: Shape) -> Self {
        let Shape { segments, row, k } = shape;
        let same = matches!(form, Form::Rows | Form::Axis);
        let length = |rng: &mut ChaCha12Rng| {
            if same || rng.random_bool(0.3) { row } else { rng.random_range(0..=row) }
        };
        let (mut begins, mut ends, mut end) = (Vec::new(), Vec::new(), 0);
        for _ in 0..segments {
            let begin = if form == Form::Windows { rng.random_range(0..=row) } else { end };
            end = begin + length(rng);
            begins.push(begin as u32);
            ends.push(end as u32);
        }
        let count = ends.iter().copied().max().unwrap_or(0) as usize;
        let stride = pick(rng, &[1, 1, 2]);
        let distribution = Distribution::random(rng);
        let (contracts, any) = (
            [
                (Determinism::GpuToGpu, TieBreak::PreferSmallerIndex),
                (Determinism::GpuToGpu, TieBreak::PreferLargerIndex),
                (Determinism::GpuToGpu, TieBreak::Unspecified),
                (Determinism::RunToRun, TieBreak::Unspecified),
                (Determinism::NotGuaranteed, TieBreak::Unspecified),
            ],
            |rng: &mut ChaCha12Rng| rng.random::<u32>(),
        );
        let (determinism, tie_break) = pick(rng, &contracts);
        let ordering = pick(rng, &OutputOrdering::ALL);
        let each = rng.random();
        // As a server has it: wider than the segments are long, and for more of them.
        let mask_pitch = row.div_ceil(32) + seed as usize % 2;
        let words = mask_pitch * if each { segments + seed as usize % 3 } else { 1 };
        let density = rng.random_range(0..3);
        let word = |rng: &mut ChaCha12Rng| match density {
            0 => any(rng),
            1 => any(rng) & any(rng) & any(rng) & any(rng),
            _ => any(rng) | any(rng) | any(rng),
        };
        let ends_of_rows = [0, 0, 1, 3, 40];
        let case = Self {
            seed,
            keys: keys(rng, distribution, count * stride),
            form,
            begins,
            ends,
            inner,
            stride,
            k,
            ks: Vec::new(),
            pitch: 0,
            keys_pitch: 0,
            direction: pick(rng, &[Direction::Largest, Direction::Smallest]),
            contract: Contract { determinism, tie_break, ordering },
            mask: rng.random_bool(0.7).then(|| (0..words).map(|_| word(rng)).collect()),
            each,
            mask_pitch,
            first: pick(rng, &ends_of_rows),
            last: pick(rng, &ends_of_rows),
            nans: pick(rng, &NanOrder::ALL),
            by_magnitude: false,
            offset: rng.random_bool(0.3).then(|| rng.random_range(0..1000)),
            fill: rng.random_bool(0.3).then(|| (K::from_bits64(77), 7777)),
            tells_kth: rng.random_bool(0.4),
            tells_ties: true,
            row,
            states_bound: false,
            starts: None,
            mask_rows: None,
            pages: None,
            skips_negative_infinity: false,
            fills_to_pitch: false,
            tells_raw_indices: false,
            tells_item_counts: false,
        };
        let ks = (0..pick(rng, &[0, 0, 1, segments])).map(|_| rng.random_range(0..=case.k as u32)).collect();
        // A pitch lies between rows, or between indices of the first axis. With one of these it may be less
        // than `k`.
        let least = if segments == inner { 0 } else { case.k };
        let pitches = [case.k, case.k, case.k + 3, least, least + 1];
        let pitch = pick(rng, &pitches);
        let keys_pitch = if rng.random_bool(0.2) { pick(rng, &pitches) } else { pitch };
        let mut case = Self { ks, pitch, keys_pitch, ..case };
        if rng.random_bool(0.7) {
            case.add_indexer_options(rng);
        }
        case
    }

    /// The begins, and behind them the last end: the offsets where segments are ragged.
    #[must_use]
    pub fn offsets(&self) -> Vec<u32> {
        let last = if self.form == Form::Ragged { self.ends.last() } else { None };
        self.begins.iter().chain(last).copied().collect()
    }

    /// Elements that are enough for each output.
    #[must_use]
    pub fn slots(&self) -> usize {
        self.begins.len() * self.k.max(self.pitch).max(self.keys_pitch).max(1)
    }

    /// The element of the key buffer that holds a key.
    fn element(&self, segment: usize, index: usize) -> usize {
        let begin = self.begins[segment] as usize;
        if self.form != Form::Axis {
            return (begin + index) * self.stride;
        }
        let length = self.ends[0] as usize;
        ((segment / self.inner * length + index) * self.inner + segment % self.inner) * self.stride
    }

    fn k_of(&self, segment: usize) -> usize {
        self.ks.get(segment).or(self.ks.first()).map_or(self.k, |&k| k as usize)
    }

    /// The elements of an output for a segment's `k` items, or its whole row if that is filled.
    fn slots_of(&self, segment: usize, pitch: usize) -> impl Iterator<Item = usize> {
        let (inner, row) = (self.inner, if self.fills_to_pitch { pitch } else { self.k_of(segment) });
        (0..row).map(move |item| (segment / inner * pitch + item) * inner + segment % inner)
    }

    /// Whether `out` holds `before` in all elements that belong to no segment.
    fn is_rest_untouched(&self, mut out: Vec<u64>, pitch: usize, before: u64) -> bool {
        (0..self.begins.len())
            .flat_map(|segment| self.slots_of(segment, pitch))
            .for_each(|slot| out[slot] = before);
        out.iter().all(|&element| element == before)
    }

    /// −1 for NaNs that stand below all other keys, 1 for those above, 0 for keys that stand where they
    /// usually do.
    fn rank(&self, key: K) -> i32 {
        if !K::FLOAT || key.bits() & ((1 << (K::BITS - 1)) - 1) <= infinity::<K>() {
            return 0;
        }
        match (self.nans, self.direction) {
            (NanOrder::BySignAndPayload, _) => 0,
            (NanOrder::Largest, _) | (NanOrder::Last, Direction::Smallest) => 1,
            (NanOrder::Smallest, _) | (NanOrder::Last, Direction::Largest) => -1,
        }
    }

    /// Compares two keys, best first. NaNs that were moved to one end are in no particular order there.
    fn best_first(&self, left: K, right: K) -> Ordering {
        let (l, r) = (self.rank(left), self.rank(right));
        let order =
            if self.by_magnitude { magnitude(left).cmp(&magnitude(right)) } else { left.order(right) };
        let ascending = l.cmp(&r).then(if l == 0 { order } else { Ordering::Equal });
        if self.direction == Direction::Largest { ascending.reverse() } else { ascending }
    }

    fn allows(&self, segment: usize, index: usize) -> bool {
        let key = self.keys[self.element(segment, index)];
        if self.skips_negative_infinity && K::FLOAT && key.bits() == negative_infinity::<K>() {
            return false;
        }
        let row = self.mask_rows.as_ref().map_or(Ok(segment), |rows| usize::try_from(rows[segment]));
        let (Some(words), Ok(row)) = (&self.mask, row) else { return true };
        let pitch = if self.each { self.mask_pitch } else { 0 };
        index / 32 < self.mask_pitch && words[row * pitch + index / 32] >> (index % 32) & 1 == 1
    }

    /// The number of items of a segment.
    fn count(&self, segment: usize) -> usize {
        let (len, k) = ((self.ends[segment] - self.begins[segment]) as usize, self.k_of(segment));
        let is_eligible =
            |&index: &usize| index < self.first || len - index <= self.last || self.allows(segment, index);
        (0..len).filter(is_eligible).take(k).count()
    }

    /// The index in its segment of the key that was written as `written`.
    fn unmapped(&self, segment: usize, written: u32) -> u32 {
        self.pages.as_ref().map_or(written, |pages| pages.untranslated(segment, written))
            - self.offset.unwrap_or(0)
    }

    /// Checks the raw indices against the `indices`, which [`check`](Self::check) judges, and the counts of
    /// items.
    ///
    /// # Panics
    ///
    /// When they are wrong.
    pub fn check_beside(&self, indices: &[u32], raw_indices: &[u32], item_counts: &[u32]) {
        let mut raw = indices.to_vec();
        for (segment, &found) in item_counts.iter().enumerate() {
            let count = self.count(segment);
            assert_eq!(
                found,
                if self.tells_item_counts { count as u32 } else { UNTOUCHED },
                "segment {segment}\n{self:?}"
            );
            for slot in self.slots_of(segment, self.pitch).take(count) {
                raw[slot] = self.unmapped(segment, indices[slot]);
            }
        }
        if !self.tells_raw_indices {
            raw.fill(UNTOUCHED);
        }
        assert_eq!(raw_indices, raw, "{self:?}");
    }

    /// Checks that nothing beside the output rows was written.
    ///
    /// # Panics
    ///
    /// When something was.
    pub fn check_rest(&self, keys: &[K], indices: &[u32]) {
        let (of_keys, of_indices) =
            (keys.iter().map(|key| key.bits()), indices.iter().map(|&index| index.into()));
        assert!(self.is_rest_untouched(of_keys.collect(), self.keys_pitch, 0), "{self:?}");
        assert!(self.is_rest_untouched(of_indices.collect(), self.pitch, UNTOUCHED.into()), "{self:?}");
    }

    /// Checks the outputs.
    ///
    /// # Panics
    ///
    /// When they are wrong.
    pub fn check(&self, keys: &[K], indices: &[u32], (kth, better, ties): (&[K], &[u32], &[u32])) {
        self.check_rest(keys, indices);
        for (segment, (&begin, &end)) in self.begins.iter().zip(&self.ends).enumerate() {
            let (len, k) = ((end - begin) as usize, self.k_of(segment));
            let key = |index: usize| self.keys[self.element(segment, index)];
            let keys: Vec<K> = self.slots_of(segment, self.keys_pitch).map(|slot| keys[slot]).collect();
            let indices: Vec<u32> = self.slots_of(segment, self.pitch).map(|slot| indices[slot]).collect();
            let context = || format!("segment {segment} of {len} keys: {indices:?}\n{self:?}");

            let first = self.first.min(len);
            let last = self.last.min(len - first);
            let at_front = first.min(k);
            let at_end = last.min(k - at_front);
            let always: Vec<usize> = (0..at_front).chain(len - at_end..len).collect();
            // With a `k` of 0 the segment may have no row in the mask.
            let mut others: Vec<usize> =
                (first..len - last).filter(|&index| k > 0 && self.allows(segment, index)).collect();
            if self.contract.tie_break == TieBreak::PreferLargerIndex {
                others.reverse();
            }
            others.sort_by(|&l, &r| self.best_first(key(l), key(r)));
            others.truncate(k - always.len());

            let count = always.len() + others.len();
            let found: Vec<usize> =
                indices[..count].iter().map(|&index| self.unmapped(segment, index) as usize).collect();
            for (&index, written) in found.iter().zip(&keys) {
                assert!(index < len && key(index).bits() == written.bits(), "{}", context());
            }
            let by_index = self.contract.ordering == OutputOrdering::SortedByIndex;
            assert!(!by_index || found.is_sorted(), "{}", context());
            let (at_ends, found): (Vec<usize>, Vec<usize>) = if by_index {
                found.into_iter().partition(|index| always.contains(index))
            } else {
                (found[..always.len()].to_vec(), found[always.len()..].to_vec())
            };
            assert_eq!(at_ends, always, "{}", context());
            // The same keys, none twice, and each of them allowed.
            let mut sorted = found.to_vec();
            sorted.sort_by(|&l, &r| self.best_first(key(l), key(r)).then(l.cmp(&r)));
            others.sort_by(|&l, &r| self.best_first(key(l), key(r)).then(l.cmp(&r)));
            for (at, (&found, &expected)) in sorted.iter().zip(&others).enumerate() {
                let again = at > 0 && sorted[at - 1] == found;
                let allowed = (first..len - last).contains(&found) && self.allows(segment, found);
                let equal = self.best_first(key(found), key(expected)).is_eq();
                assert!(!again && allowed && equal, "{at}: {found}, not {expected}; {}", context());
                // NaNs of both signs at one end do not tie.
                let pinned = self.contract.tie_break != TieBreak::Unspecified && self.rank(key(found)) == 0;
                assert!(!pinned || found == expected, "{at}: {found}, not {expected}; {}", context());
            }
            if let (true, Some(&worst)) = (self.tells_kth, others.last()) {
                let against = |order: Ordering| {
                    let others = (first..len - last).filter(|&index| self.allows(segment, index));
                    others.filter(|&other| self.best_first(key(other), key(worst)) == order).count() as u32
                };
                assert!(
                    self.best_first(kth[segment], key(worst)).is_eq(),
                    "{:?}: {}",
                    kth[segment],
                    context()
                );
                if self.rank(key(worst)) == 0 {
                    let counts = (better[segment], ties[segment]);
                    let ties = if self.tells_ties { against(Ordering::Equal) } else { UNTOUCHED };
                    assert_eq!(counts, (against(Ordering::Less), ties), "{}", context());
                }
            } else {
                assert_eq!((better[segment], ties[segment]), (UNTOUCHED, UNTOUCHED), "{}", context());
            }
            for pair in found.windows(2) {
                let order = self.best_first(key(pair[0]), key(pair[1]));
                let moved = self.rank(key(pair[0])) != 0;
                let right = match self.contract.ordering {
                    OutputOrdering::Unsorted | OutputOrdering::SortedByIndex => true,
                    OutputOrdering::Sorted => order.is_le(),
                    OutputOrdering::StableSorted => {
                        order.is_lt() || (order.is_eq() && (moved || pair[0] < pair[1]))
                    }
                };
                assert!(right, "{pair:?}; {}", context());
            }
            // The key output held default keys before.
            let (rest, index_of_rest) = self.fill.unwrap_or((K::default(), UNTOUCHED));
            assert!(keys[count..].iter().all(|key| key.bits() == rest.bits()), "{keys:?}; {}", context());
            assert!(indices[count..].iter().all(|&index| index == index_of_rest), "{}", context());
        }
    }
}
