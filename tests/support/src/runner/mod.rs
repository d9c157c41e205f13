//! The trait [`Runner`], through which tests run a request on either engine, and the buffers that it uses.

mod arguments;
pub mod cpu;
mod extra;
pub mod gpu;
mod numbers;
mod options;
pub(crate) mod requirements;

pub use extra::Extra;
pub use options::with_nan_order_and_fill;

use crate::key::TestKey;
use crate::layout::{Output, canary, value_of};
use crate::request::{IndexType, Request, Written};
use cluster_topk::Error;

/// Bytes that are aligned for every payload type.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlignedBytes {
    words: Vec<u128>,
    len: usize,
}

impl AlignedBytes {
    /// Returns `count` values of `width` bytes each. Value `i` consists of the low bytes of `value(i)`.
    #[must_use]
    pub fn of(count: usize, width: usize, value: impl Fn(usize) -> u128) -> Self {
        let len = count * width;
        let mut this = Self { words: vec![0; len.div_ceil(16)], len };
        if width > 0 {
            for (i, slot) in this.as_mut_slice().chunks_exact_mut(width).enumerate() {
                slot.copy_from_slice(&value(i).to_le_bytes()[..width]);
            }
        }
        this
    }

    /// Returns the bytes.
    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        &bytemuck::cast_slice(&self.words)[..self.len]
    }

    /// Returns the bytes for writing.
    #[must_use]
    pub fn as_mut_slice(&mut self) -> &mut [u8] {
        &mut bytemuck::cast_slice_mut(&mut self.words)[..self.len]
    }

    /// Returns value `i`, where each value has `width` bytes.
    #[must_use]
    pub fn get(&self, i: usize, width: usize) -> u128 {
        let mut bytes = [0; 16];
        bytes[..width].copy_from_slice(&self.as_slice()[i * width..(i + 1) * width]);
        u128::from_le_bytes(bytes)
    }
}

/// The input buffers of a call.
#[derive(Clone, Copy, Debug)]
pub struct Inputs<'a, K> {
    /// The whole key buffer.
    pub keys: &'a [K],
    /// One payload value per key. It is empty if the call has no values.
    pub values: &'a AlignedBytes,
}

/// Returns the payload values of `request`, for a key buffer of `keys` elements.
#[must_use]
pub fn values_for(request: &Request, keys: usize) -> AlignedBytes {
    let width = request.written.value_width();
    AlignedBytes::of(keys, width, |element| value_of(element, width))
}

/// The index or value output of a call. `Values` holds the width of a value in bytes, and the data.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs, reason = "the names say it")]
pub enum PayloadOut {
    None,
    U32(Vec<u32>),
    I32(Vec<i32>),
    I64(Vec<i64>),
    Values(usize, AlignedBytes),
}

/// The output buffers of a call.
#[derive(Clone, Debug)]
pub struct Outputs<K> {
    /// The key output. It is empty if the call writes no keys.
    pub keys: Vec<K>,
    /// The index or value output.
    pub payload: PayloadOut,
    /// The number of elements in each of those two outputs.
    pub len: usize,
    /// The optional outputs.
    pub extra: Extra<Vec<K>, Vec<u32>>,
}

impl<K: TestKey> Outputs<K> {
    /// Returns outputs of `len` elements, in which every slot holds its [`canary`].
    #[must_use]
    pub fn canaries(request: &Request, len: usize) -> Self {
        let seed = request.seed;
        let index = |slot| canary::<K>(seed, slot).2;
        let payload = match request.written {
            Written::Keys => PayloadOut::None,
            Written::Pairs(width) => {
                PayloadOut::Values(width, AlignedBytes::of(len, width, |slot| canary::<K>(seed, slot).1))
            }
            Written::Indices(index_type) | Written::KeysAndIndices(index_type) => match index_type {
                IndexType::U32 => PayloadOut::U32((0..len).map(|slot| index(slot) as u32).collect()),
                IndexType::I32 => PayloadOut::I32((0..len).map(|slot| index(slot) as i32).collect()),
                IndexType::I64 => PayloadOut::I64((0..len).map(index).collect()),
            },
        };
        let keys_len = if request.written.keys() { len } else { 0 };
        let keys = (0..keys_len).map(|slot| canary(seed, slot).0).collect();
        Self { keys, payload, len, extra: Extra::canaries(request, len) }
    }

    /// Wraps the outputs of a call that a test made directly, so that they can be checked.
    #[must_use]
    pub const fn of_keys_and_indices(keys: Vec<K>, indices: Vec<u32>) -> Self {
        Self { len: keys.len(), keys, payload: PayloadOut::U32(indices), extra: Extra::NONE }
    }

    /// Returns the bits of a slot's key, value and index. Parts that the call does not write are 0.
    #[must_use]
    pub fn slot(&self, slot: usize) -> Slot {
        let key = self.keys.get(slot).map_or(0, |key| key.bits());
        let (value, index) = match &self.payload {
            PayloadOut::None => (0, 0),
            PayloadOut::U32(out) => (0, out[slot].into()),
            PayloadOut::I32(out) => (0, out[slot].into()),
            PayloadOut::I64(out) => (0, out[slot]),
            PayloadOut::Values(width, out) => (out.get(slot, *width), 0),
        };
        Slot { key, value, index }
    }

    /// Returns what [`Self::slot`] would return for a slot to which this key, value and index were written.
    #[must_use]
    pub fn as_written(&self, key: K, value: u128, index: i64) -> Slot {
        let key = if self.keys.is_empty() { 0 } else { key.bits() };
        let (value, index) = match &self.payload {
            PayloadOut::None => (0, 0),
            PayloadOut::U32(_) => (0, i64::from(index as u32)),
            PayloadOut::I32(_) => (0, i64::from(index as i32)),
            PayloadOut::I64(_) => (0, index),
            PayloadOut::Values(width, _) => (value & crate::layout::mask(*width), 0),
        };
        Slot { key, value, index }
    }

    /// Returns whether the keys and payloads of two outputs are identical, bit for bit.
    #[must_use]
    pub fn same_bits(&self, other: &Self) -> bool {
        let keys = [self, other].map(|outputs| bytemuck::cast_slice::<K, u8>(&outputs.keys));
        self.len == other.len && keys[0] == keys[1] && self.payload == other.payload
    }

    /// Overwrites a slot. The checker's own tests use it to inject faults.
    pub fn set(&mut self, slot: usize, to: Slot) {
        if let Some(key) = self.keys.get_mut(slot) {
            *key = K::from_bits64(to.key);
        }
        match &mut self.payload {
            PayloadOut::None => {}
            PayloadOut::U32(out) => out[slot] = to.index as u32,
            PayloadOut::I32(out) => out[slot] = to.index as i32,
            PayloadOut::I64(out) => out[slot] = to.index,
            PayloadOut::Values(width, out) => {
                let width = *width;
                out.as_mut_slice()[slot * width..(slot + 1) * width]
                    .copy_from_slice(&to.value.to_le_bytes()[..width]);
            }
        }
    }
}

/// One slot of the outputs, as bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slot {
    /// The key's bits.
    pub key: u64,
    /// The payload value, zero-extended.
    pub value: u128,
    /// The index.
    pub index: i64,
}

impl Slot {
    /// Returns the part of the slot that is stored in `output`, with the other parts set to 0.
    #[must_use]
    pub const fn only(self, output: Output) -> Self {
        match output {
            Output::Keys => Self { key: self.key, value: 0, index: 0 },
            Output::Payload => Self { key: 0, ..self },
        }
    }
}

/// An engine under test, which makes the typed call that a [`Request`] describes.
///
/// The buffers are in host memory. An engine that has its own memory copies them there and back.
pub trait Runner {
    /// Runs the request.
    ///
    /// # Errors
    ///
    /// Returns the library's error.
    fn run<K: TestKey>(
        &self,
        request: &Request,
        inputs: Inputs<'_, K>,
        out: &mut Outputs<K>,
    ) -> Result<(), Error>;
}
