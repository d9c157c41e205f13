//! The signs of keys, which a call by magnitude drops before it compares them.

use super::ordered_key::Key;
use crate::arch::{Scalar, Vec16};
use cluster_topk_abi::key_order::{KeyType, Magnitude};
use cluster_topk_abi::params::{Flags, KernelParams};

/// What becomes of the signs. It is the same for all threads, so one branch serves many keys, and other calls
/// pay only for that branch.
#[derive(Clone, Copy, Debug)]
pub struct SignMode {
    /// Whether keys compare by their magnitudes. An ordered key then does not lead back to its key.
    pub drops_signs: bool,
    has_float_keys: bool,
}

impl SignMode {
    /// Keys compare as they are.
    pub const KEEP: Self = Self { drops_signs: false, has_float_keys: false };

    /// What the call asks for. The host asks for no magnitudes of unsigned keys.
    #[inline(always)]
    pub fn from_params(params: &KernelParams) -> Self {
        Self {
            drops_signs: params.flags.contains(Flags::BY_MAGNITUDE),
            has_float_keys: params.key_masks.m1 != 0,
        }
    }

    /// A key as it compares.
    #[inline(always)]
    pub fn apply_to_key<K: Key>(self, key: K) -> K {
        self.apply_to_keys([key])[0]
    }

    /// Keys as they compare.
    #[inline(always)]
    pub fn apply_to_keys<K: Key, const N: usize>(self, keys: [K; N]) -> [K; N] {
        self.apply_to_all(
            keys,
            |key| <K as Scalar>::truncate(key.widen() & !K::WIDTH.sign_bit()),
            integer_magnitude,
        )
    }

    /// Vectors of keys as they compare.
    #[inline(always)]
    pub fn apply_to_vectors<K: Key, const N: usize>(self, vectors: [Vec16; N]) -> [Vec16; N] {
        let signs = Vec16::from_fn(|_| <K as Scalar>::truncate(K::WIDTH.sign_bit()));
        self.apply_to_all(
            vectors,
            |vector| Vec16(core::array::from_fn(|word| vector.0[word] & !signs.0[word])),
            |vector| Vec16::from_fn(|lane| integer_magnitude::<K>(vector.get(lane))),
        )
    }

    #[inline(always)]
    fn apply_to_all<T, const N: usize>(
        self,
        all: [T; N],
        of_floats: impl Fn(T) -> T,
        of_integers: impl Fn(T) -> T,
    ) -> [T; N] {
        if !self.drops_signs {
            all
        } else if self.has_float_keys {
            all.map(of_floats)
        } else {
            all.map(of_integers)
        }
    }
}

/// The magnitude of a signed integer, which is the same map for every width.
#[inline(always)]
fn integer_magnitude<K: Key>(key: K) -> K {
    const { Magnitude::of(KeyType::I64) }.apply(key)
}
