//! Computes from a request where its segments and output rows are, without using the library. Also defines
//! the payload values, the fill values, and the *canaries*: the known values that outputs hold before a call.

use crate::key::TestKey;
use crate::key::{infinity, negative_infinity};
use crate::request::{Direction, Filling};
use crate::request::{Form, Request};

/// The position, length and `k` of one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment {
    /// The index of the segment's first key in the key buffer.
    pub start: usize,
    /// The number of keys.
    pub len: usize,
    /// The number of items that the request asks for.
    pub k: usize,
}

/// One of the two outputs that have a row for each segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// The keys.
    Keys,
    /// The indices or values.
    Payload,
}

/// The positions of a request's segments in the key buffer, and of its rows in the outputs.
#[derive(Clone, Debug)]
pub struct Layout {
    /// The segments, in the order of their output rows.
    pub segments: Vec<Segment>,
    /// The distance between consecutive keys of a segment, in elements.
    pub key_step: usize,
    /// A buffer length, in elements, that is enough for each of the outputs.
    pub elements: usize,
    /// The number of segments, and of output rows, that are interleaved. It is 1 unless the call selects
    /// along an axis.
    inner: usize,
    /// The pitch of the index or value output.
    payload_pitch: usize,
    /// The pitch of the key output.
    keys_pitch: usize,
}

impl Layout {
    /// Returns the layout of `request` for a key buffer of `keys` elements.
    #[must_use]
    pub fn of(request: &Request, keys: usize) -> Self {
        let stride = request.stride;
        let strided = keys.div_ceil(stride);
        let start_and_len = |i: usize| match &request.form {
            Form::Single => (0, strided),
            Form::Rows { size, pitch, .. } => {
                let start = request.row_starts.as_ref().map_or(0, |starts| starts[i] as usize);
                (i * pitch.unwrap_or(size.upper()) + start * stride, size.get(i))
            }
            Form::Ragged { offsets, .. } => {
                (offsets[i] as usize * stride, (offsets[i + 1] - offsets[i]) as usize)
            }
            Form::Windows { begins, ends, .. } if ends[i] <= begins[i].max(0) => (0, 0),
            Form::Windows { begins, ends, .. } => {
                (begins[i] as usize * stride, (ends[i] - begins[i]) as usize)
            }
            &Form::Axis { length, inner, .. } => ((i / inner * length * inner + i % inner) * stride, length),
        };
        let segment = |i: usize| {
            let (start, len) = start_and_len(i);
            Segment { start, len, k: request.k.get(i) }
        };
        let longest = match &request.form {
            Form::Single => strided,
            Form::Rows { size, .. } => size.upper(),
            Form::Ragged { max_length, .. } | Form::Windows { max_length, .. } => {
                max_length.map_or(strided, |max| strided.min(max as usize))
            }
            Form::Axis { length, .. } => *length,
        };
        Self::with_segments(request, (0..request.form.count()).map(segment).collect(), longest)
    }

    /// Returns the layout of `request` with the given segments. `longest` is the upper bound on their lengths
    /// that the host knows.
    #[must_use]
    pub fn with_segments(request: &Request, segments: Vec<Segment>, longest: usize) -> Self {
        let inner = if let Form::Axis { inner, .. } = request.form { inner } else { 1 };
        let max_k = request.k.upper();
        let payload_pitch = request.output_pitch.unwrap_or(max_k);
        let keys_pitch = request.options.keys_pitch.unwrap_or(payload_pitch);
        let pitch = payload_pitch.max(keys_pitch);
        let row = if request.options.fills_to_pitch {
            pitch
        } else if request.fill.fills() {
            max_k
        } else {
            max_k.min(longest)
        };
        let outer = segments.len() / inner;
        let elements = if outer == 0 || row == 0 { 0 } else { ((outer - 1) * pitch + row) * inner };
        Self { segments, key_step: request.stride * inner, elements, inner, payload_pitch, keys_pitch }
    }

    /// Returns the position in the key buffer of a segment's key `index`.
    #[must_use]
    #[inline]
    pub fn element(&self, segment: usize, index: usize) -> usize {
        self.segments[segment].start + index * self.key_step
    }

    /// Copies a segment's keys out of the key buffer `all`.
    #[must_use]
    pub fn keys_of<K: Copy>(&self, segment: usize, all: &[K]) -> Vec<K> {
        (0..self.segments[segment].len).map(|index| all[self.element(segment, index)]).collect()
    }

    /// Returns the number of keys in each segment.
    #[must_use]
    pub fn lengths(&self) -> Vec<usize> {
        self.segments.iter().map(|segment| segment.len).collect()
    }

    /// Returns the pitch of an output's rows.
    #[must_use]
    pub const fn pitch(&self, output: Output) -> usize {
        match output {
            Output::Keys => self.keys_pitch,
            Output::Payload => self.payload_pitch,
        }
    }

    /// Returns the position in an output of a segment's `nth` item.
    #[must_use]
    pub const fn slot(&self, output: Output, segment: usize, nth: usize) -> usize {
        (segment / self.inner * self.pitch(output) + nth) * self.inner + segment % self.inner
    }

    /// Returns the segment whose output row contains or precedes `slot`. It is used only in failure reports.
    #[must_use]
    pub fn segment_near(&self, output: Output, slot: usize) -> usize {
        let outer = slot / self.inner / self.pitch(output).max(1);
        (outer * self.inner + slot % self.inner).min(self.segments.len().saturating_sub(1))
    }
}

/// Hashes 64 bits with splitmix64.
#[must_use]
pub const fn mix(x: u64) -> u64 {
    let x = x.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let x = (x ^ (x >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    x ^ (x >> 31)
}

/// Returns the payload value, `width` bytes wide, for the key at position `element`. Its low four bytes
/// encode the position, and the other bytes are a hash of the position.
#[must_use]
pub fn value_of(element: usize, width: usize) -> u128 {
    let low = u128::from((element as u32).wrapping_mul(0x9E37_79B1));
    let high = u128::from(mix(element as u64)) << 32 | u128::from(mix(!(element as u64))) << 96;
    (low | high) & mask(width)
}

/// Inverts [`value_of`], for a value of at least four bytes.
#[must_use]
pub fn element_of(value: u128) -> usize {
    const INVERSE: u32 = inverse(0x9E37_79B1);
    (value as u32).wrapping_mul(INVERSE) as usize
}

/// The inverse of an odd number modulo 2^32, by Newton's iteration.
const fn inverse(odd: u32) -> u32 {
    let mut x = odd;
    let mut i = 0;
    while i < 5 {
        x = x.wrapping_mul(2u32.wrapping_sub(odd.wrapping_mul(x)));
        i += 1;
    }
    x
}

/// Returns a number with all bits set in its low `width` bytes.
#[must_use]
pub const fn mask(width: usize) -> u128 {
    if width >= 16 { u128::MAX } else { (1 << (8 * width)) - 1 }
}

/// Returns the key, value and index that an output slot holds before the call.
#[must_use]
pub fn canary<K: TestKey>(seed: u64, slot: usize) -> (K, u128, i64) {
    let hash = mix(seed ^ mix(slot as u64));
    let value = u128::from(hash) << 64 | u128::from(mix(hash));
    (K::from_bits64(hash), value, i64::from(hash as i32) | 1 << 30)
}

/// The value that the count outputs hold before the call.
pub const UNTOUCHED: u32 = 0xDEAD_BEEF;

/// Returns the key, value and index with which a request pads its short rows, if it pads them.
#[must_use]
pub fn fill<K: TestKey>(request: &Request) -> (K, u128, i64) {
    if request.fill == Filling::Named {
        return named_fill(request.seed);
    }
    let sign = 1 << (K::BITS - 1);
    let ends = if K::FLOAT {
        vec![negative_infinity::<K>(), infinity::<K>()]
    } else {
        vec![0, sign - 1, sign, u64::MAX]
    };
    let ends = ends.into_iter().map(K::from_bits64);
    let worst = match request.direction {
        Direction::Largest if request.options.by_magnitude => Some(K::from_bits64(0)),
        Direction::Largest => ends.min_by(|left, right| left.order(*right)),
        Direction::Smallest => ends.max_by(|left, right| left.order(*right)),
    };
    (worst.expect("a type has ends"), u128::MAX, -1)
}

/// Returns the key, value and index that a request with [`Filling::Named`] passes to `fill_with`.
#[must_use]
pub fn named_fill<K: TestKey>(seed: u64) -> (K, u128, i64) {
    let hash = mix(!seed);
    (K::from_bits64(hash), u128::from(hash) << 64 | u128::from(hash >> 7), i64::from(hash as u32 >> 1))
}
