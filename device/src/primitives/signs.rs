//! The signs of keys, which a call by magnitude drops before it compares them.

use super::ordered_key::Key;
use crate::arch::{Scalar, Vec16};
use cluster_topk_abi::key_order::{KeyType, Magnitude};
use cluster_topk_abi::params::{Flags, KernelParams};

/// What becomes of the signs. It is the same for all threads, so one branch serves many keys, and other calls
/// pay only for that branch.
#[derive(Clone, Copy, Debug)]
pub struct Signs {
    /// Whether keys compare by their magnitudes. An ordered key then does not lead back to its key.
    pub are_dropped: bool,
    are_of_floats: bool,
}

impl Signs {
    /// Keys compare as they are.
    pub const KEPT: Self = Self { are_dropped: false, are_of_floats: false };

    /// What the call asks for. The host asks for no magnitudes of unsigned keys.
    #[inline(always)]
    pub fn of(params: &KernelParams) -> Self {
        Self {
            are_dropped: params.flags.contains(Flags::BY_MAGNITUDE),
            are_of_floats: params.key_masks.m1 != 0,
        }
    }

    /// A key as it compares.
    #[inline(always)]
    pub fn of_key<K: Key>(self, key: K) -> K {
        self.of_keys([key])[0]
    }

    /// Keys as they compare.
    #[inline(always)]
    pub fn of_keys<K: Key, const N: usize>(self, keys: [K; N]) -> [K; N] {
        self.of_each(keys, |key| <K as Scalar>::truncate(key.widen() & !K::WIDTH.sign_bit()), of_integer)
    }

    /// Vectors of keys as they compare.
    #[inline(always)]
    pub fn of_vectors<K: Key, const N: usize>(self, vectors: [Vec16; N]) -> [Vec16; N] {
        let signs = Vec16::gather(|_| <K as Scalar>::truncate(K::WIDTH.sign_bit()));
        self.of_each(
            vectors,
            |vector| Vec16(core::array::from_fn(|word| vector.0[word] & !signs.0[word])),
            |vector| Vec16::gather(|lane| of_integer::<K>(vector.get(lane))),
        )
    }

    #[inline(always)]
    fn of_each<T, const N: usize>(
        self,
        all: [T; N],
        of_floats: impl Fn(T) -> T,
        of_integers: impl Fn(T) -> T,
    ) -> [T; N] {
        if !self.are_dropped {
            all
        } else if self.are_of_floats {
            all.map(of_floats)
        } else {
            all.map(of_integers)
        }
    }
}

/// The magnitude of a signed integer, which is the same map for every width.
#[inline(always)]
fn of_integer<K: Key>(key: K) -> K {
    const { Magnitude::of(KeyType::I64) }.apply(key)
}
