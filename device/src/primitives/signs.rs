//! Replaces keys with their absolute values, for calls that select by magnitude.

use super::ordered_key::Key;
use crate::arch::{Scalar, Vec16};
use cluster_topk_abi::key_order::{KeyType, Magnitude};
use cluster_topk_abi::params::{Flags, KernelParams};

/// Whether and how the signs of keys are dropped before the keys are compared.
///
/// The methods test the mode once for a whole array of keys, and all threads take the same branch. A call
/// that does not select by magnitude pays only for that branch.
#[derive(Clone, Copy, Debug)]
pub struct SignMode {
    /// Whether keys are compared by magnitude. If so, a key cannot be recovered from its ordered key.
    pub drops_signs: bool,
    has_float_keys: bool,
}

impl SignMode {
    /// The mode in which keys keep their signs.
    pub const KEEP: Self = Self { drops_signs: false, has_float_keys: false };

    /// Returns the call's mode. The host never requests magnitudes for unsigned keys.
    #[inline(always)]
    pub fn from_params(params: &KernelParams) -> Self {
        Self {
            drops_signs: params.flags.contains(Flags::BY_MAGNITUDE),
            // `m1` is the mask that flips the bits of negative floats. It is 0 for integers.
            has_float_keys: params.key_masks.m1 != 0,
        }
    }

    /// Returns the magnitude of `key` if signs are dropped, and otherwise `key` itself.
    #[inline(always)]
    pub fn apply_to_key<K: Key>(self, key: K) -> K {
        self.apply_to_keys([key])[0]
    }

    /// Returns the magnitudes of `keys` if signs are dropped, and otherwise `keys` themselves.
    #[inline(always)]
    pub fn apply_to_keys<K: Key, const N: usize>(self, keys: [K; N]) -> [K; N] {
        self.apply_to_all(
            keys,
            |key| <K as Scalar>::truncate(key.widen() & !K::WIDTH.sign_bit()),
            integer_magnitude,
        )
    }

    /// Returns `vectors` with each key replaced by its magnitude if signs are dropped, and otherwise
    /// unchanged.
    #[inline(always)]
    pub fn apply_to_vectors<K: Key, const N: usize>(self, vectors: [Vec16; N]) -> [Vec16; N] {
        let sign_bits = Vec16::from_fn(|_| <K as Scalar>::truncate(K::WIDTH.sign_bit()));
        self.apply_to_all(
            vectors,
            |vector| Vec16(core::array::from_fn(|word| vector.0[word] & !sign_bits.0[word])),
            |vector| Vec16::from_fn(|i| integer_magnitude::<K>(vector.get(i))),
        )
    }

    /// Maps `values` with `float_abs` or `integer_abs`, whichever suits the key type, if signs are dropped.
    /// Otherwise returns them unchanged.
    #[inline(always)]
    fn apply_to_all<T, const N: usize>(
        self,
        values: [T; N],
        float_abs: impl Fn(T) -> T,
        integer_abs: impl Fn(T) -> T,
    ) -> [T; N] {
        if !self.drops_signs {
            values
        } else if self.has_float_keys {
            values.map(float_abs)
        } else {
            values.map(integer_abs)
        }
    }
}

/// Returns the magnitude of a signed integer key. [`Magnitude`] is the same for all signed integer types, so
/// `I64` stands for any of them.
#[inline(always)]
fn integer_magnitude<K: Key>(key: K) -> K {
    const { Magnitude::of(KeyType::I64) }.apply(key)
}
