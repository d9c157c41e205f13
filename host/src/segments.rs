//! Where the segments are: fixed-length rows, padded rows, ragged segments, segments by begin and end, or the
//! whole buffer as one.

use crate::args::{Argument, Constant, Integer, LIMIT, Lowered, SegmentCount, SizeArg, Source};
use crate::call::{Form, SizeRule};
use crate::key::Key;
use crate::memory::{HostMemory, Input, Memory};
use core::marker::PhantomData;

#[cfg(feature = "ndarray")]
mod array;

/// The segments of one call: a key buffer and how it is cut.
///
/// | what the keys are | write |
/// | --- | --- |
/// | one segment | the buffer itself, `&keys` |
/// | rows of one length | `Segments::rows(&keys, rows, length)` |
/// | rows with gaps between them | `Segments::rows(&keys, rows, length).pitch(pitch)` |
/// | a padded batch: rows of one pitch, each with a length of its own | `Segments::rows(&keys, rows, DeferredSequence::new(&lengths).bounds(0..=longest))`, with `.pitch(pitch)` unless `keys` has `rows` × `longest` elements |
/// | a part of each row | rows with [`starts`](Segments::starts), and lengths or [`ends`](Segments::ends) |
/// | several queries of each sequence, each of which sees a key more | a padded batch with [`next_n`](Segments::next_n) |
/// | segments of any length, one behind the other | `Segments::ragged(&keys, &offsets)` |
/// | segments that overlap, leave gaps or come in any order | `Segments::windows(&keys, &begins, &ends)` |
/// | lines of an array along any axis | `Segments::axis(&keys, [outer, length, inner])` |
/// | an array of ndarray | `Segments::array(&array)?` or `Segments::array_slice(&array, s![.., -1, ..])?`, with the feature `ndarray` |
/// | a column, or every n-th element | any of these with [`element_stride`](Segments::element_stride) |
///
/// To start a segment elsewhere than at the first element, slice the buffer: `&keys[3..]`, or
/// `&keys.slice(3..)` on a GPU. Segments are a view; a copy of one can be used for each of several requests.
///
/// ```
/// use cluster_topk::prelude::*;
/// let keys = [3, 1, 4, 1, 5, 9];
/// let rows = Segments::rows(&keys, 2, 3);
/// for k in 1..=3 {
///     let (mut largest, mut smallest) = (vec![0; 2 * k], vec![0; 2 * k]);
///     max_keys(rows, k, &mut largest).run(&Env::cpu())?;
///     min_keys(rows, k, &mut smallest).run(&Env::cpu())?;
///     assert_eq!((largest[0], smallest[0]), (4, 1));
/// }
/// # Ok::<(), cluster_topk::Error>(())
/// ```
pub struct Segments<'a, K: Key, M: Memory, S> {
    keys: M::View<'a, K>,
    layout: Layout<'a, M>,
    element_stride: usize,
    bound: PhantomData<S>,
}

impl<'a, K: Key, S> Segments<'a, K, HostMemory, S> {
    /// The same segments, borrowed for less time. The compiler cannot tell that for every memory.
    pub(crate) fn shortened<'s>(self) -> Segments<'s, K, HostMemory, S>
    where
        'a: 's,
    {
        let layout = match self.layout {
            Layout::Single { max_length } => Layout::Single { max_length },
            Layout::Axis { shape, max_length } => Layout::Axis { shape, max_length },
            Layout::Form(form) => Layout::Form(form.shortened()),
        };
        Segments { keys: self.keys, layout, element_stride: self.element_stride, bound: PhantomData }
    }
}

/// How a buffer is cut into segments, as its user says it.
#[derive(Clone, Copy)]
enum Layout<'a, M: Memory> {
    /// One segment, as long as the buffer, whose stride may still change.
    Single { max_length: Option<i128> },
    /// Lines of an array.
    Axis { shape: [usize; 3], max_length: Option<i128> },
    /// Anything else.
    Form(Form<'a, M>),
}

/// The static bound of a segment that is as long as its buffer allows: 2^31 − 1 keys.
#[derive(Clone, Copy, Debug)]
pub struct WholeBuffer(());

impl crate::args::Sealed for WholeBuffer {}
impl<'a, M: Memory> Argument<'a, M> for WholeBuffer {
    const STATIC_MAX: i64 = LIMIT;
    #[allow(private_interfaces, reason = "a sealed trait's link to the engines")]
    fn lower(self) -> Lowered<'a, M> {
        Lowered { source: Source::Immediate(LIMIT.into()), lo: 0, hi: LIMIT.into() }
    }
}

impl<'a, K: Key, M: Memory> Segments<'a, K, M, WholeBuffer> {
    /// One segment: the whole buffer. Passing the buffer itself does the same.
    #[must_use]
    pub fn single(keys: impl Input<'a, Elem = K, Memory = M>) -> Self {
        let layout = Layout::Single { max_length: None };
        Self { keys: keys.into_view(), layout, element_stride: 1, bound: PhantomData }
    }

    /// Segments of any length: segment `i` holds the keys from `offsets[i]` up to, not including, `offsets[i
    /// + 1]`.
    ///
    /// `offsets` holds one number more than there are segments, in any integer type; none at all means no
    /// segment. They may start above 0 and end below the number of keys. Where they are in device memory,
    /// a launch is planned for segments as long as the key buffer: [`max_length`](Self::max_length) or
    /// [`static_max_length`](Self::static_max_length) gives a tighter bound, and a faster plan.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// // The distances of three lists of candidates, one behind the other.
    /// let (distances, offsets) = ([0.5f32, 0.1, 0.3, 0.7, 0.2], [0u32, 3, 3, 5]);
    /// let mut nearest = [0u32; 6];
    /// let lists = Segments::ragged(&distances, &offsets).max_length(3); // no list is longer
    /// min_indices(lists, 2, &mut nearest)
    ///     .index_offsets(DeferredSequence::new(&offsets)) // indices in `distances`, not in the list
    ///     .run(&Env::cpu())?;
    /// assert_eq!(nearest, [1, 2, u32::MAX, u32::MAX, 4, 3]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    #[must_use]
    pub fn ragged<T: Integer>(
        keys: impl Input<'a, Elem = K, Memory = M>,
        offsets: impl Input<'a, Elem = T, Memory = M>,
    ) -> Self {
        let offsets = T::int_view::<M>(offsets.into_view());
        let layout = Layout::Form(Form::Ragged { offsets, max_length: None });
        Self { keys: keys.into_view(), layout, element_stride: 1, bound: PhantomData }
    }

    /// Segments by begin and end: segment `i` holds the keys from `begins[i]` up to, not including,
    /// `ends[i]`.
    ///
    /// Segments may overlap, leave gaps and come in any order. There are as many as `begins`, and at least as
    /// many `ends`; each buffer may be of any integer type. Indices count from the segment's begin.
    ///
    /// A segment with end ≤ begin or end ≤ 0 is empty. Any other must lie within the keys. If one does not,
    /// the call returns [`Error::WindowOutOfRange`](crate::Error::WindowOutOfRange); if begins or ends
    /// are in device memory, the segment is cut to the keys instead, and its indices count from the first
    /// key that is left. [`max_length`](Self::max_length) and
    /// [`static_max_length`](Self::static_max_length) work as for [`ragged`](Self::ragged) segments. On a GPU
    /// state one of them if you use a [mask](crate::Request::mask): the workspace has room for that many
    /// keys in each segment.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let scores = [3, 1, 4, 1, 5, 9, 2, 6];
    /// // Each query sees other keys: the last four, the first five, none.
    /// let (begins, ends) = ([4u32, 0, 2], [8u32, 5, 2]);
    /// let (mut best, mut place) = ([0; 6], [0u32; 6]);
    /// max_keys_and_indices(Segments::windows(&scores, &begins, &ends), 2, &mut best, &mut place).run(&Env::cpu())?;
    /// assert_eq!((best, place), ([9, 6, 5, 4, i32::MIN, i32::MIN], [1, 3, 4, 2, u32::MAX, u32::MAX]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    #[must_use]
    pub fn windows<B: Integer, E: Integer>(
        keys: impl Input<'a, Elem = K, Memory = M>,
        begins: impl Input<'a, Elem = B, Memory = M>,
        ends: impl Input<'a, Elem = E, Memory = M>,
    ) -> Self {
        let (begins, ends) = (B::int_view::<M>(begins.into_view()), E::int_view::<M>(ends.into_view()));
        let layout = Layout::Form(Form::Windows { begins, ends, max_length: None });
        Self { keys: keys.into_view(), layout, element_stride: 1, bound: PhantomData }
    }

    /// The lines of an array along one of its axes. `shape` is `[outer, length, inner]`: the product of the
    /// dimensions before the axis, the length of the axis, and the product of the dimensions after it.
    /// For an array of shape [2, 5, 3, 4] and its second axis it is `[2, 5, 12]`.
    ///
    /// Segment `o × inner + j` holds the keys `(o × length + i) × inner + j` for all `i` below `length`.
    ///
    /// The outputs have the shape `[outer, k, inner]`, or `[outer, pitch, inner]` with an
    /// [`output_pitch`](crate::Request::output_pitch).
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// // Three rows of two columns: the two largest of each column.
    /// let array = [3, 8, /**/ 9, 1, /**/ 4, 7];
    /// let (mut best, mut place) = ([0; 4], [0u32; 4]);
    /// max_keys_and_indices(Segments::axis(&array, [1, 3, 2]), 2, &mut best, &mut place).run(&Env::cpu())?;
    /// assert_eq!((best, place), ([9, 8, 4, 7], [1, 0, 2, 2]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    #[must_use]
    pub fn axis(keys: impl Input<'a, Elem = K, Memory = M>, shape: [usize; 3]) -> Self {
        let layout = Layout::Axis { shape, max_length: None };
        Self { keys: keys.into_view(), layout, element_stride: 1, bound: PhantomData }
    }

    /// States that no segment is longer than `keys` keys, 0 ≤ `keys` ≤ 2^31 − 1.
    ///
    /// A longer one is [`Error::OutOfBounds`](crate::Error::OutOfBounds) where the host knows its length.
    /// Where its offsets, or its begin and end, lie in device memory it is cut to `keys` keys.
    #[must_use]
    pub fn max_length(mut self, keys: impl Integer) -> Self {
        match &mut self.layout {
            Layout::Single { max_length }
            | Layout::Axis { max_length, .. }
            | Layout::Form(Form::Ragged { max_length, .. } | Form::Windows { max_length, .. }) => {
                *max_length = Some(keys.widen());
            }
            Layout::Form(Form::Rows { .. } | Form::Axis { .. }) => {}
        }
        self
    }

    /// [`max_length`](Self::max_length) as a constant, for the compile-time check of the target
    /// architectures.
    ///
    /// ```
    /// use cluster_topk::env::{ForceBaseline, targets::{Sm80, Sm90}};
    /// use cluster_topk::prelude::*;
    /// let (keys, mut best) = (vec![0.5f32; 1000], [0.0; 8]);
    /// // The baseline serves segments of at most 16384 keys. Where it is forced, the compiler checks that against this bound.
    /// let env = Env::best_available().targets((Sm80, Sm90)).backend(ForceBaseline);
    /// max_keys(Segments::single(&keys).static_max_length::<16384>(), 8, &mut best).run(&env)?;
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    #[must_use]
    pub fn static_max_length<const MAX: i32>(self) -> Segments<'a, K, M, Constant<MAX>> {
        let _checked = Constant::<MAX>::new();
        let Self { keys, layout, element_stride, .. } = self.max_length(MAX);
        Segments { keys, layout, element_stride, bound: PhantomData }
    }
}

impl<'a, K: Key, M: Memory, S: SizeArg<'a, M>> Segments<'a, K, M, S> {
    /// `count` rows of `size` keys each, row `i` starting at element `i × pitch` of `keys`.
    ///
    /// `size` may be one number for all rows or one per row; see [`args`](crate::args) for its forms. The
    /// pitch is the upper bound of `size` unless [`pitch`](Self::pitch) says otherwise.
    ///
    /// Several rows of deferred length must state their pitch unless `keys` has exactly `count` × that bound
    /// elements, or the call is [`Error::PitchMissing`](crate::Error::PitchMissing).
    #[must_use]
    pub fn rows(keys: impl Input<'a, Elem = K, Memory = M>, count: impl SegmentCount, size: S) -> Self {
        let layout = Layout::Form(Form::Rows {
            count: count.count(),
            size: size.lower(),
            pitch: None,
            starts: None,
            rule: SizeRule::PLAIN,
        });
        Self { keys: keys.into_view(), layout, element_stride: 1, bound: PhantomData }
    }

    /// The distance between the starts of neighbouring rows, in elements.
    ///
    /// Rows may overlap (sliding windows): they are only read. Has no effect on segments of other forms.
    #[must_use]
    pub fn pitch(mut self, elements: usize) -> Self {
        if let Layout::Form(Form::Rows { pitch, .. }) = &mut self.layout {
            *pitch = Some(elements);
        }
        self
    }

    /// Lets row `i` begin with key `starts[i]` of its pitch, and hold its `size` keys from there on. `starts`
    /// may be of any integer type.
    ///
    /// Indices, masks and [`always_first`](crate::Request::always_first) count from the start, and payloads
    /// are read at the same places as the keys. Like lengths, starts count keys: with an
    /// [`element_stride`](Self::element_stride) the first key is element `i × pitch + starts[i] × stride`.
    /// Has no effect on segments of other forms.
    ///
    /// A negative start, or a start and a size that end beyond the pitch, is
    /// [`Error::WindowOutOfRange`](crate::Error::WindowOutOfRange). Numbers in device memory are not
    /// checked.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let scores = [9, 1, 4, 2, /**/ 5, 9, 2, 6];
    /// let rows = Segments::rows(&scores, 2, DeferredSequence::new(&[3, 2]).bounds(0..=4)).starts(&[1, 2]);
    /// let (mut best, mut place) = ([0; 2], [0u32; 2]);
    /// max_keys_and_indices(rows, 1, &mut best, &mut place).run(&Env::cpu())?;
    /// assert_eq!((best, place), ([4, 6], [1, 1]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    #[must_use]
    pub fn starts<T: Integer>(mut self, starts: impl Input<'a, Elem = T, Memory = M>) -> Self {
        if let Layout::Form(Form::Rows { starts: of_rows, .. }) = &mut self.layout {
            *of_rows = Some(T::int_view::<M>(starts.into_view()));
        }
        self
    }

    /// For the Python package, whose views may have rows that overlap: each row with a
    /// [start](Self::starts) lies within so many keys, whatever the pitch is.
    #[doc(hidden)]
    #[must_use]
    pub fn starts_within(mut self, keys: usize) -> Self {
        if let Layout::Form(Form::Rows { rule, .. }) = &mut self.layout {
            rule.span = Some(keys);
        }
        self
    }

    /// Lets row `i` end before key `ends[i]` of its pitch, wherever it [starts](Self::starts). Of the rows'
    /// `size` only the upper bound counts then.
    ///
    /// A row that ends at its start, or before, is empty. Has no effect on segments of other forms. On a GPU
    /// this is an option like a [mask](crate::Request::mask): it takes further launches and a workspace
    /// where that does.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let rows = Segments::rows(&[9, 1, 4, 2, /**/ 5, 2, 6, 9], 2, 4).starts(&[1, 0]).ends(&[4, 3]);
    /// let mut place = [0u32; 2];
    /// max_indices(rows, 1, &mut place).run(&Env::cpu())?;
    /// assert_eq!(place, [1, 2]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    #[must_use]
    pub fn ends<T: Integer>(mut self, ends: impl Input<'a, Elem = T, Memory = M>) -> Self {
        if let Layout::Form(Form::Rows { size, pitch, rule, .. }) = &mut self.layout {
            let mut hi = size.hi;
            if let Source::Immediate(length) = size.source {
                hi = length.max(0);
                // A plain length states the pitch. One that is too large is refused as a bound.
                pitch.get_or_insert(hi as usize);
            }
            *size = Lowered { source: Source::Sequence(T::int_view::<M>(ends.into_view())), lo: 0, hi };
            rule.are_ends = true;
        }
        self
    }

    /// Lets each `rows` adjacent rows share one of the sizes, or of the [`ends`](Self::ends), as the queries
    /// of a sequence do in speculative decoding. The last of these rows has that size. Each row before it
    /// is one key shorter than the row that follows.
    ///
    /// `rows` is 1 to 2^31 − 1. More than 1 needs sizes in a
    /// [`DeferredSequence`](crate::args::DeferredSequence), or else is
    /// [`Error::BadParameter`](crate::Error::BadParameter). The rest is as for `ends`.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let lengths = DeferredSequence::new(&[4, 1]).bounds(0..=4);
    /// let rows = Segments::rows(&[1, 2, 3, 4], 4, lengths).pitch(0).next_n(2); // of 3, 4, 0 and 1 keys
    /// let mut best = [0; 4];
    /// max_keys(rows, 1, &mut best).fill_with(-1).run(&Env::cpu())?;
    /// assert_eq!(best, [3, 4, -1, 1]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    #[must_use]
    pub fn next_n(mut self, rows: usize) -> Self {
        if let Layout::Form(Form::Rows { rule, .. }) = &mut self.layout {
            rule.next_n = rows;
        }
        self
    }
}

impl<'a, K: Key, M: Memory, S> Segments<'a, K, M, S> {
    /// The distance between neighbouring keys of a segment, in elements, at least 1.
    ///
    /// Key `j` of row `i` is element `i × pitch + j × stride`. The pitch of rows stays as it is, by default
    /// the length of a row: for rows that lie one behind the other, [set it](Segments::pitch) to `length
    /// × stride`. Along an axis, element `e` of the array is element `e × stride`. Offsets, begins and
    /// ends count keys, so the key at offset `o` is element `o × stride`. A single segment is every
    /// `stride`-th element of the buffer. Payloads are read at the same elements of their own buffer.
    #[must_use]
    pub fn element_stride(mut self, elements: usize) -> Self {
        self.element_stride = elements;
        self
    }

    /// The same segments, whose type states no bound.
    pub(crate) fn unbounded(self) -> Segments<'a, K, M, WholeBuffer> {
        let Self { keys, layout, element_stride, .. } = self;
        Segments { keys, layout, element_stride, bound: PhantomData }
    }

    /// The keys, how they are cut, and the distance between neighbouring ones.
    pub(crate) fn lower(self) -> (M::View<'a, K>, Form<'a, M>, usize) {
        let Self { keys, layout, element_stride, .. } = self;
        let form = match layout {
            Layout::Form(form) => form,
            Layout::Axis { shape: [outer, length, inner], max_length } => {
                let max_length = max_length.unwrap_or(LIMIT.into());
                if inner == 1 {
                    // Ordinary rows.
                    let pitch = Some(length.saturating_mul(element_stride));
                    let (lo, hi) = (0, max_length);
                    let size = Lowered { source: Source::Immediate(length as i128), lo, hi };
                    return (
                        keys,
                        Form::Rows { count: outer as i128, size, pitch, starts: None, rule: SizeRule::PLAIN },
                        element_stride,
                    );
                }
                let [outer, length, inner] = [outer, length, inner].map(|count| count as i128);
                let form = Form::Axis { outer, length, inner, element_stride, max_length };
                return (keys, form, element_stride.saturating_mul(inner.max(1) as usize));
            }
            Layout::Single { max_length } => {
                // A stride of 0 is refused later, whatever the length.
                let length = M::view_len::<K>(&keys).div_ceil(element_stride.max(1));
                let hi = max_length.unwrap_or(LIMIT.into());
                let size = Lowered { source: Source::Immediate(length as i128), lo: 0, hi };
                Form::Rows { count: 1, size, pitch: None, starts: None, rule: SizeRule::PLAIN }
            }
        };
        (keys, form, element_stride)
    }
}

impl<K: Key, M: Memory, S> Clone for Segments<'_, K, M, S> {
    fn clone(&self) -> Self {
        *self
    }
}
impl<K: Key, M: Memory, S> Copy for Segments<'_, K, M, S> {}

impl<K: Key, M: Memory, S> core::fmt::Debug for Segments<'_, K, M, S> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let mut out = f.debug_struct("Segments");
        out.field("key_type", &K::TYPE).field("keys", &M::view_len::<K>(&self.keys));
        match &self.layout {
            Layout::Single { max_length } => out.field("form", &"single").field("max_length", max_length),
            Layout::Form(Form::Rows { count, size, pitch, starts, rule }) => {
                out.field("rows", count).field("size", &size.source).field("pitch", pitch);
                out.field("starts", &starts.map(|starts| starts.len())).field("rule", rule)
            }
            Layout::Axis { shape, max_length } => out.field("shape", shape).field("max_length", max_length),
            Layout::Form(Form::Axis { outer, length, inner, .. }) => {
                out.field("shape", &[outer, length, inner])
            }
            Layout::Form(Form::Ragged { offsets, max_length }) => {
                out.field("offsets", &offsets.len()).field("max_length", max_length)
            }
            Layout::Form(Form::Windows { begins, ends, max_length }) => {
                out.field("begins", &begins.len()).field("ends", &ends.len()).field("max_length", max_length)
            }
        };
        out.field("element_stride", &self.element_stride).finish()
    }
}

/// What an entry point takes as its segments: [`Segments`], or a borrowed key buffer, which is one segment.
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not name rows of keys",
    label = "expected `Segments` or a borrowed buffer of keys",
    note = "pass `&keys` for one row, `Segments::rows(&keys, rows, length)` for rows of one length, \
            `Segments::ragged(&keys, &offsets)` for rows of any length"
)]
pub trait IntoSegments<'a> {
    /// The type of the keys.
    type Key: Key;
    /// Where they live.
    type Memory: Memory;
    /// The static bound of the segments' length.
    type Bound: Argument<'a, Self::Memory>;
    /// The segments.
    fn into_segments(self) -> Segments<'a, Self::Key, Self::Memory, Self::Bound>;
}

impl<'a, K: Key, M: Memory, S: Argument<'a, M>> IntoSegments<'a> for Segments<'a, K, M, S> {
    type Key = K;
    type Memory = M;
    type Bound = S;
    fn into_segments(self) -> Self {
        self
    }
}

impl<'a, B> IntoSegments<'a> for &'a B
where
    B: ?Sized,
    &'a B: Input<'a>,
    <&'a B as Input<'a>>::Elem: Key,
{
    type Key = <&'a B as Input<'a>>::Elem;
    type Memory = <&'a B as Input<'a>>::Memory;
    type Bound = WholeBuffer;
    fn into_segments(self) -> Segments<'a, Self::Key, Self::Memory, WholeBuffer> {
        Segments::single(self)
    }
}
