//! Requests in which not every key may be selected, or not in its usual order: cases, and the answer by a full sort.

mod calls;

use crate::generators::{Distribution, keys, log_uniform, pick, rng};
use crate::key::TestKey;
use crate::request::Direction;
pub use calls::outputs_agree;
use cluster_topk::NanOrder;
use cluster_topk::requirement::{Contract, Determinism, OutputOrdering, TieBreak};
use core::cmp::Ordering;
use core::ops::RangeInclusive;
use rand::RngExt;
use rand::rngs::StdRng;

/// How the segments lie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// Rows of one length.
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
    /// What is added to indices.
    pub offset: Option<u32>,
    pub fill: Option<(K, u32)>,
    pub tells_kth: bool,
}

/// What an output holds before.
pub const UNTOUCHED: u32 = 0xDEAD_BEEF;

impl<K: TestKey> Case<K> {
    /// The case of a seed, whose longest segment has one of `lengths` keys.
    #[must_use]
    pub fn of(seed: u64, lengths: RangeInclusive<usize>) -> Self {
        Self::with_width(seed, lengths, 4)
    }

    /// The same with up to `width` segments side by side along an axis, and up to `width` + 1 segments of the other forms.
    #[must_use]
    pub fn with_width(seed: u64, lengths: RangeInclusive<usize>, width: usize) -> Self {
        let rng = &mut rng(seed);
        let form = pick(rng, &[Form::Rows, Form::Ragged, Form::Windows, Form::Axis]);
        let inner = if form == Form::Axis { rng.random_range(1..width + 1) } else { 1 };
        let segments = inner * rng.random_range(1..if form == Form::Axis { 3 } else { width + 2 });
        let row = lengths.start() + log_uniform(rng, lengths.end() - lengths.start());
        let same = matches!(form, Form::Rows | Form::Axis);
        let length = |rng: &mut StdRng| if same { row } else { rng.random_range(0..=row) };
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
            |rng: &mut StdRng| rng.random::<u32>(),
        );
        let (determinism, tie_break) = pick(rng, &contracts);
        let ordering = pick(rng, &OutputOrdering::ALL);
        let each = rng.random();
        // As a server has it: wider than the segments are long, and for more of them.
        let mask_pitch = row.div_ceil(32) + seed as usize % 2;
        let words = mask_pitch * if each { segments + seed as usize % 3 } else { 1 };
        let density = rng.random_range(0..3);
        let word = |rng: &mut StdRng| match density {
            0 => any(rng),
            1 => any(rng) & any(rng) & any(rng) & any(rng),
            _ => any(rng) | any(rng) | any(rng),
        };
        let ends_of_rows = [0, 0, 1, 3, 40];
        let case = Self {
            keys: keys(rng, distribution, count * stride),
            form,
            begins,
            ends,
            inner,
            stride,
            k: log_uniform(rng, row + 2).max(1),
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
            offset: rng.random_bool(0.3).then(|| rng.random_range(0..1000)),
            fill: rng.random_bool(0.3).then(|| (K::from_bits64(77), 7777)),
            tells_kth: rng.random_bool(0.4),
        };
        let ks = (0..pick(rng, &[0, 0, 1, segments])).map(|_| rng.random_range(0..=case.k as u32)).collect();
        // A pitch lies between rows, or between indices of the first axis. With one of these it may be less than `k`.
        let least = if segments == inner { 0 } else { case.k };
        let pitches = [case.k, case.k, case.k + 3, least, least + 1];
        let pitch = pick(rng, &pitches);
        let keys_pitch = if rng.random_bool(0.2) { pick(rng, &pitches) } else { pitch };
        Self { ks, pitch, keys_pitch, ..case }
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
        self.begins.len() * self.k.max(self.pitch).max(self.keys_pitch)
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

    /// The elements of an output for a segment's `k` items.
    fn slots_of(&self, segment: usize, pitch: usize) -> impl Iterator<Item = usize> {
        let inner = self.inner;
        (0..self.k_of(segment)).map(move |item| (segment / inner * pitch + item) * inner + segment % inner)
    }

    /// Whether `out` holds `before` in all elements that belong to no segment.
    fn is_rest_untouched(&self, mut out: Vec<u64>, pitch: usize, before: u64) -> bool {
        (0..self.begins.len())
            .flat_map(|segment| self.slots_of(segment, pitch))
            .for_each(|slot| out[slot] = before);
        out.iter().all(|&element| element == before)
    }

    /// −1 for NaNs that stand below all other keys, 1 for those above, 0 for keys that stand where they usually do.
    fn rank(&self, key: K) -> i32 {
        let infinity = match K::NAME {
            "f16" => 0x7c00,
            "bf16" => 0x7f80,
            "f32" => 0x7f80_0000,
            "f64" => 0x7ff0 << 48,
            _ => return 0,
        };
        if key.bits() & ((1 << (K::BITS - 1)) - 1) <= infinity {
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
        let ascending = l.cmp(&r).then(if l == 0 { left.order(right) } else { Ordering::Equal });
        if self.direction == Direction::Largest { ascending.reverse() } else { ascending }
    }

    fn allows(&self, segment: usize, index: usize) -> bool {
        let Some(words) = &self.mask else { return true };
        let row = if self.each { self.mask_pitch } else { 0 };
        words[segment * row + index / 32] >> (index % 32) & 1 == 1
    }

    /// Checks the outputs.
    ///
    /// # Panics
    ///
    /// When they are wrong.
    pub fn check(&self, keys: &[K], indices: &[u32], (kth, better, ties): (&[K], &[u32], &[u32])) {
        let (of_keys, of_indices) =
            (keys.iter().map(|key| key.bits()), indices.iter().map(|&index| index.into()));
        assert!(self.is_rest_untouched(of_keys.collect(), self.keys_pitch, 0), "{self:?}");
        assert!(self.is_rest_untouched(of_indices.collect(), self.pitch, UNTOUCHED.into()), "{self:?}");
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
            let mut others: Vec<usize> =
                (first..len - last).filter(|&index| self.allows(segment, index)).collect();
            if self.contract.tie_break == TieBreak::PreferLargerIndex {
                others.reverse();
            }
            others.sort_by(|&l, &r| self.best_first(key(l), key(r)));
            others.truncate(k - always.len());

            let count = always.len() + others.len();
            let offset = self.offset.unwrap_or(0);
            let found: Vec<usize> = indices[..count].iter().map(|index| (index - offset) as usize).collect();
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
                    assert_eq!(counts, (against(Ordering::Less), against(Ordering::Equal)), "{}", context());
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
            for (key, index) in keys[count..].iter().zip(&indices[count..]) {
                assert_eq!((key.bits(), *index), (rest.bits(), index_of_rest), "{}", context());
            }
        }
    }
}
