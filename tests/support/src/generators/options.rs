//! Generates requests for keys and `u32` indices, with random options.

use super::{Case, Distribution, keys, log_uniform, pick, rng};
use crate::key::{TestKey, negative_infinity};
use crate::layout::Layout;
use crate::request::Filling;
use crate::request::{
    Bound, Direction, Form, IndexMap, Int, Mask, Number, Options, Order, Pages, Pair, Part, Request,
    Requirement, Written,
};
use cluster_topk::NanOrder;
use core::ops::RangeInclusive;
use rand::RngExt;
use rand_chacha::ChaCha12Rng;

/// The sizes of a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    /// The number of segments.
    pub segments: usize,
    /// The maximum number of keys in a segment.
    pub row: usize,
    /// The maximum number of items to select from a segment.
    pub k: usize,
}

/// The variant of [`Form`] that a generated case has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are those of the forms")]
pub enum FormKind {
    Rows,
    Ragged,
    Windows,
    Axis { inner: usize },
}

/// A row that no table has. Only segments that select nothing name it.
const NO_ROW: i16 = i16::MAX;

/// Returns `lengths` as a deferred sequence with the bounds `0..=row`.
#[must_use]
pub fn deferred_sizes(lengths: &[usize], row: usize) -> Number {
    let lengths = lengths.iter().map(|&len| len as i128).collect();
    Number::Sequence(lengths, Int::U32, Bound::Runtime(0, row as i64))
}

/// Like [`deferred_sizes`], but returns a host scalar if all lengths are equal.
pub(super) fn sizes(lengths: &[usize], row: usize) -> Number {
    if lengths.iter().all(|&len| len == lengths[0]) {
        Number::Immediate(lengths[0] as i128, Int::U32, None)
    } else {
        deferred_sizes(lengths, row)
    }
}

/// Returns the form of rows that have no padding between them.
pub(super) fn full_rows(Shape { segments, row, .. }: Shape, stride: usize) -> Form {
    Form::Rows { count: segments, size: sizes(&[row], row), pitch: Some(row * stride) }
}

/// Returns the form of consecutive segments with these lengths, starting at key `first`.
pub(super) fn ragged(first: usize, lengths: &[usize], max_length: Option<usize>) -> Form {
    let mut offsets = vec![first as i128];
    for (nth, &len) in lengths.iter().enumerate() {
        offsets.push(offsets[nth] + len as i128);
    }
    Form::Ragged { offsets, int: Int::U32, max_length: max_length.map(|max| max as i64) }
}

/// Returns the number of words in a mask row. For odd seeds it has a spare word, because a server's mask may
/// be wider than its segments.
pub(super) const fn mask_width(seed: u64, row: usize) -> usize {
    row.div_ceil(32) + seed as usize % 2
}

impl<K: TestKey> Case<K> {
    /// Returns a case with random options, whose maximum segment length is in `lengths`. Along an axis, the
    /// innermost dimension is at most `width`. The other forms have at most `width` + 1 segments.
    #[must_use]
    pub fn with_options(seed: u64, lengths: RangeInclusive<usize>, width: usize) -> Self {
        let rng = &mut rng(seed);
        let kinds = [FormKind::Rows, FormKind::Ragged, FormKind::Windows, FormKind::Axis { inner: 1 }];
        let (kind, segments) = match pick(rng, &kinds) {
            FormKind::Axis { .. } => {
                let inner = rng.random_range(1..width + 1);
                (FormKind::Axis { inner }, inner * rng.random_range(1..3))
            }
            kind => (kind, rng.random_range(1..width + 2)),
        };
        let row = lengths.start() + log_uniform(rng, lengths.end() - lengths.start());
        let k = log_uniform(rng, row + 2).max(1);
        Self::with_any_options(seed, rng, kind, Shape { segments, row, k })
    }

    /// Returns a case that selects along the middle axis of an array. Most such cases neither exclude keys
    /// nor force them into the result. A third have no options at all, and a random kind of output.
    #[must_use]
    pub fn along_axis(seed: u64, [outer, length, inner]: [usize; 3]) -> Self {
        let rng = &mut rng(seed);
        let shape =
            Shape { segments: outer * inner, row: length, k: log_uniform(rng, length.min(40) + 2).max(1) };
        let mut case = Self::with_any_options(seed, rng, FormKind::Axis { inner }, shape);
        let request = &mut case.request;
        if rng.random_bool(0.8) {
            request.remove(&[Part::Mask, Part::Always, Part::SkipNegativeInfinity]);
        }
        request.options.by_magnitude = rng.random_bool(0.2);
        if rng.random_bool(0.33) {
            request.remove(&[Part::SortedByIndex]);
            (request.options, request.index_map) = (Options::NONE, IndexMap::NONE);
            request.written = pick(rng, &Written::ALL);
        }
        case
    }

    /// Returns a case with the given form and shape, in which everything else is random.
    pub(super) fn with_any_options(seed: u64, rng: &mut ChaCha12Rng, kind: FormKind, shape: Shape) -> Self {
        let (form, stride, elements) = form(rng, kind, shape);
        let distribution = Distribution::random(rng);
        let pairs = [Pair::Smaller, Pair::Larger, Pair::GpuToGpu, Pair::RunToRun, Pair::NotGuaranteed];
        let orders = [Order::Unsorted, Order::Sorted, Order::StableSorted, Order::SortedByIndex];
        let requirement = Requirement::of(pick(rng, &pairs), pick(rng, &orders));
        let mask_style = MaskStyle { has_rows: rng.random(), density: rng.random_range(0..3) };
        let keys = keys(rng, distribution, elements);

        let request = Request { seed, requirement, form, stride, ..Request::single(shape.k) };
        let mut case = Self { request, keys };
        add_options(&mut case.request, rng, shape, mask_style);
        if rng.random_bool(0.7) {
            case.add_indexer_options(rng, shape);
        }
        case
    }

    /// Returns the positions of the case's segments and output rows.
    #[must_use]
    pub fn layout(&self) -> Layout {
        Layout::of(&self.request, self.keys.len())
    }

    /// Replaces the lengths of the rows.
    ///
    /// # Panics
    ///
    /// Panics if the form of the segments is not [`Form::Rows`].
    pub fn set_sizes(&mut self, sizes: Number) {
        let Form::Rows { size, .. } = &mut self.request.form else { panic!("only rows have sizes") };
        *size = sizes;
    }

    /// The options that an indexer of sparse attention needs.
    fn add_indexer_options(&mut self, rng: &mut ChaCha12Rng, shape: Shape) {
        let request = &mut self.request;
        request.options.writes_raw_indices = rng.random();
        request.options.writes_item_counts = rng.random();
        if rng.random_bool(0.05) {
            select_nothing(request, rng);
        }
        if rng.random_bool(0.3) {
            fill_to_pitch(request);
        }
        if matches!(request.form, Form::Rows { .. }) && rng.random_bool(0.7) {
            self.add_row_starts(rng, shape);
        }
        self.request.options.skips_negative_infinity = rng.random_bool(0.4);
        // Also in calls that must not skip them.
        if rng.random_bool(0.7) {
            let share = pick(rng, &[0.02, 0.5, 0.98]);
            let run = pick(rng, &[1, 1, 70]);
            for keys in self.keys.chunks_mut(run).filter(|_| rng.random_bool(share)) {
                keys.fill(K::from_bits64(negative_infinity::<K>()));
            }
        }

        let layout = self.layout();
        if let Some(mask) = &mut self.request.options.mask
            && rng.random()
        {
            add_mask_rows(mask, rng, &layout);
        }
        if rng.random() {
            let offset = self.request.index_map.offset.as_ref().map_or(0, |offset| offset.get(0));
            self.request.index_map.pages = Some(pages(rng, &layout, shape.row + offset));
        }
    }

    /// Shortens the rows at both ends, to one length or to several.
    fn add_row_starts(&mut self, rng: &mut ChaCha12Rng, Shape { segments, row, .. }: Shape) {
        let same = rng.random::<bool>().then(|| rng.random_range(0..=row));
        let mut starts = Vec::new();
        let mut lengths = Vec::new();
        let mut end = 0;
        for segment in 0..segments {
            let len = same.unwrap_or_else(|| rng.random_range(0..=row));
            let start = rng.random_range(0..=row - len);
            starts.push(start as i64);
            lengths.push(len);
            end = segment * row + start + len;
        }
        self.request.row_starts = Some(starts);
        self.set_sizes(sizes(&lengths, row));
        // The buffer ends with the last row.
        self.keys.truncate(end * self.request.stride);
    }
}

/// Segments, the distance of their keys, and the elements of their buffer.
fn form(rng: &mut ChaCha12Rng, kind: FormKind, shape: Shape) -> (Form, usize, usize) {
    let Shape { segments, row, .. } = shape;
    let length = |rng: &mut ChaCha12Rng| if rng.random_bool(0.3) { row } else { rng.random_range(0..=row) };
    let stride = |rng: &mut ChaCha12Rng| pick(rng, &[1, 1, 2]);
    let (form, keys) = match kind {
        FormKind::Rows => {
            let stride = stride(rng);
            return (full_rows(shape, stride), stride, segments * row * stride);
        }
        FormKind::Axis { inner } => {
            (Form::Axis { outer: segments / inner, length: row, inner }, segments * row)
        }
        FormKind::Ragged => {
            let lengths: Vec<usize> = (0..segments).map(|_| length(rng)).collect();
            (ragged(0, &lengths, None), lengths.iter().sum())
        }
        FormKind::Windows => {
            let window = |_| {
                let begin = rng.random_range(0..=row);
                (begin as i128, (begin + length(rng)) as i128)
            };
            let (begins, ends): (Vec<i128>, Vec<i128>) = (0..segments).map(window).unzip();
            let keys = ends.iter().copied().max().unwrap_or(0) as usize;
            (Form::Windows { begins, ends, int: Int::U32, max_length: None }, keys)
        }
    };
    let stride = stride(rng);
    (form, stride, keys * stride)
}

/// What a mask is like, if a case gets one.
#[derive(Clone, Copy)]
struct MaskStyle {
    /// Whether each segment has a row of its own.
    has_rows: bool,
    /// 0 allows half of the keys, 1 few of them, and 2 most.
    density: i32,
}

fn mask(rng: &mut ChaCha12Rng, seed: u64, shape: Shape, style: MaskStyle) -> Mask {
    let width = mask_width(seed, shape.row);
    // As a server has it: for more segments than there are.
    let rows = if style.has_rows { shape.segments + seed as usize % 3 } else { 1 };
    let mut any = || rng.random::<u32>();
    let word = |_| match style.density {
        0 => any(),
        1 => any() & any() & any() & any(),
        _ => any() | any() | any(),
    };
    Mask {
        pitch: style.has_rows.then_some(width),
        row_map: None,
        words: (0..rows * width).map(word).collect(),
    }
}

/// Chooses the direction, the options that any caller may want, the form of `k` and the pitches.
fn add_options(request: &mut Request, rng: &mut ChaCha12Rng, shape: Shape, mask_style: MaskStyle) {
    let Shape { segments, k, .. } = shape;
    let always = [0, 0, 1, 3, 40];
    request.direction = pick(rng, &[Direction::Largest, Direction::Smallest]);
    request.options = Options {
        mask: rng.random_bool(0.7).then(|| mask(rng, request.seed, shape, mask_style)),
        always_first: pick(rng, &always),
        always_last: pick(rng, &always),
        nans: pick(rng, &NanOrder::ALL),
        ..Options::NONE
    };
    let offset = rng.random_bool(0.3).then(|| rng.random_range(0..1000u32));
    let offset = offset.map(|offset| Number::Immediate(offset.into(), Int::U32, None));
    request.index_map = IndexMap { offset, pages: None };
    request.fill = Filling::random(rng);
    request.options.writes_kth_keys = rng.random_bool(0.4);
    request.options.writes_tie_counts = request.options.writes_kth_keys;

    let deferred = pick(rng, &[0, 0, 1, segments]);
    let ks: Vec<i128> = (0..deferred).map(|_| rng.random_range(0..=k as u32).into()).collect();
    let bound = Bound::Runtime(0, k as i64);
    request.k = match ks[..] {
        [] => Number::plain(k),
        [one] => Number::Deferred(one, Int::U32, bound),
        _ => Number::Sequence(ks, Int::U32, bound),
    };

    // A pitch lies between rows, or between indices of the first axis. With one of these it may be less
    // than `k`.
    let has_one_row = segments == 1 || matches!(request.form, Form::Axis { outer: 1, .. });
    let least = if has_one_row { 0 } else { k };
    let pitches = [k, k, k + 3, least, least + 1];
    let pitch = pick(rng, &pitches);
    request.output_pitch = Some(pitch);
    request.options.keys_pitch = Some(if rng.random_bool(0.2) { pick(rng, &pitches) } else { pitch });
}

/// Makes 0 the bound of `k`.
fn select_nothing(request: &mut Request, rng: &mut ChaCha12Rng) {
    let bound = Bound::Runtime(0, 0);
    request.k = match &request.k {
        Number::Deferred(..) => Number::Deferred(0, Int::U32, bound),
        Number::Sequence(ks, ..) => Number::Sequence(vec![0; ks.len()], Int::U32, bound),
        _ => Number::plain(0),
    };
    request.output_pitch = Some(pick(rng, &[0, 1, 3]));
    request.options.keys_pitch = Some(pick(rng, &[0, 1, 3]));
}

fn fill_to_pitch(request: &mut Request) {
    request.fill = Filling::Named;
    request.options.fills_to_pitch = true;
    let least = Some(request.k.upper());
    request.output_pitch = request.output_pitch.max(least);
    request.options.keys_pitch = request.options.keys_pitch.max(least);
}

/// Leaves the mask some of its rows, and gives it a row map.
fn add_mask_rows(mask: &mut Mask, rng: &mut ChaCha12Rng, layout: &Layout) {
    let mut rows = 1;
    if let Some(pitch) = mask.pitch {
        rows = rng.random_range(0..=layout.segments.len());
        mask.words.truncate(rows * pitch);
    }
    mask.row_map = Some(row_map(rng, layout, -2, rows).into_iter().map(i32::from).collect());
}

/// A page table for indices up to `largest`.
fn pages(rng: &mut ChaCha12Rng, layout: &Layout, largest: usize) -> Pages {
    let segments = layout.segments.len();
    let page_size = pick(rng, &[1, 3, 64]);
    let pitch = largest / page_size + 1;
    let rows = rng.random::<bool>().then(|| rng.random_range(1..=segments + 1));
    let row_map = rows.map(|rows| row_map(rng, layout, 0, rows));
    // The buffer may end within a row.
    let len = rows.unwrap_or(segments) * pitch + rng.random_range(0..pitch);
    Pages { row_map, ..Pages::descending(len, pitch, page_size) }
}

/// For each segment a number from `least` on and below `rows`.
fn row_map(rng: &mut ChaCha12Rng, layout: &Layout, least: i16, rows: usize) -> Vec<i16> {
    let are_idle = layout.segments.iter().map(|segment| segment.k == 0 || segment.len == 0);
    are_idle.map(|is_idle| if is_idle { NO_ROW } else { rng.random_range(least..rows as i16) }).collect()
}
