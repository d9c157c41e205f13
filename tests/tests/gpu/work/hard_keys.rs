//! The key distributions that mislead a sample or a histogram. All tests that count work share them.

use cluster_topk_abi::hash_u32;
use cluster_topk_tests::generators::{key_from_score, normal};
use cluster_topk_tests::key::TestKey;
use half::bf16;
use std::cell::Cell;

/// What a key is made of.
#[derive(Clone, Copy)]
struct At {
    index: usize,
    len: usize,
    /// A standard normal number, and the sum of those so far.
    z: f32,
    sum: f32,
    /// A standard normal number that 256 adjacent keys share.
    level: f32,
}

impl At {
    /// From 0 to 1.
    fn place(self) -> f32 {
        self.index as f32 / self.len as f32
    }

    fn raised(self, by: f32, is_raised: bool) -> f32 {
        if is_raised { self.z + by } else { self.z }
    }

    const fn masked_unless(self, is_allowed: bool) -> f32 {
        if is_allowed { self.z } else { f32::NEG_INFINITY }
    }
}

type Key = fn(At) -> f32;

#[rustfmt::skip]
const HARD_KEYS: &[(&str, Key)] = &[
    ("probabilities", |at| (3.0 * at.z - 4.5).exp() / at.len as f32),
    ("heavy tails", |at| (6.0 * at.z).exp()),
    ("one outlier", |at| if at.index == at.len / 3 { 1e30 } else { at.z }),
    ("equal outliers", |at| if at.index % 200 == 0 { 60.0 } else { at.z }),
    ("one +∞", |at| if at.index == at.len / 3 { f32::INFINITY } else { at.z }),
    ("one NaN", |at| if at.index == at.len / 3 { f32::NAN } else { at.z }),
    ("NaNs", |at| if at.index % 4099 == 1000 { f32::NAN } else { at.z }),
    ("any bits but the sign", |at| f32::from_bits(hash_u32(at.z.to_bits() ^ at.index as u32) >> 1)),
    ("peaked logits", |at| at.z * at.z),
    ("close keys", |at| 1.0 + at.z / 1024.0),
    ("very close keys", |at| 1000.0 + at.z / 1000.0),
    ("close keys and one outlier", |at| if at.index == at.len / 3 { 1e30 } else { 1.0 + at.z / 64.0 }),
    ("the bits of small integers", |at| f32::from_bits((at.index * 7919 % 200) as u32)),
    ("coarse scores", |at| bf16::from_f32(at.z + 40.0).to_f32()),
    ("a hundred levels", |at| (16.0 * at.z).round() / 17.0),
    ("whole numbers", |at| at.z.round()),
    ("four keys", |at| (at.z.to_bits() >> 3 & 3) as f32),
    ("one key", |_| 1.0),
    ("a ReLU", |at| if at.z > 3.0 { at.z - 3.0 } else { 0.0 }),
    ("a ReLU of half of the keys", |at| if at.z > 0.0 { at.z } else { 0.0 }),
    ("a mask", |at| at.masked_unless(at.z > 3.0)),
    ("a mask of eight keys in nine", |at| at.masked_unless(at.index % 9 == 0)),
    ("a finite mask of one key in five", |at| if at.index % 5 == 0 { -1e9 } else { at.z }),
    ("padding", |at| at.masked_unless(at.index < at.len / 1024)),
    ("padding behind 1,000 keys", |at| at.masked_unless(at.index < 1000)),
    ("ascending keys", |at| at.place()),
    ("descending keys", |at| -at.place()),
    ("a sorted bell", |at| ((at.index + 1) as f32 / (at.len - at.index) as f32).ln()),
    ("a running sum", |at| at.sum),
    ("runs with a common level", |at| at.level + 0.1 * at.z),
    ("a ramp", |at| at.z + 8.0 * at.place()),
    ("a steep ramp", |at| at.z + 20.0 * at.place()),
    ("a window", |at| at.raised(6.0, 16 * at.index / at.len == 8)),
    ("a narrow window", |at| at.raised(8.0, at.index.abs_diff(at.len / 3) < 1500)),
    ("a period of 64", |at| at.raised(10.0, at.index % 64 == 37)),
    ("a period of 100", |at| at.raised(10.0, at.index % 100 == 37)),
    ("a period of 520", |at| at.raised(10.0, at.index % 520 < 8)),
    ("a period of 1,024", |at| at.raised(6.0, at.index % 1024 >= 1000)),
    ("the front of 4,096", |at| at.raised(6.0, at.index % 4096 < 32)),
    ("the end of 4,096", |at| at.raised(6.0, at.index % 4096 >= 4000)),
];

/// A distribution of keys.
#[derive(Clone, Copy)]
pub(super) struct Keys {
    pub(super) name: &'static str,
    key: Key,
}

impl Keys {
    pub(super) const NORMAL: Self = Self { name: "normal keys", key: |at| at.z };
    /// Keys of which any 257 consecutive ones differ in their high bits.
    pub(super) const DISTINCT: Self =
        Self { name: "distinct keys", key: |at| (at.index * 7919 % 257) as f32 };

    pub(super) fn hard() -> impl Iterator<Item = Self> {
        HARD_KEYS.iter().map(|&(name, key)| Self { name, key })
    }

    pub(super) fn named(name: &str) -> Self {
        Self::hard().find(|keys| keys.name == name).unwrap_or_else(|| panic!("no hard keys are {name}"))
    }

    /// Returns a function that maps an index and a standard normal number to the key, for a row of `len`
    /// keys. The function has state, so call it with ascending indices.
    pub(super) fn in_row(self, len: usize) -> impl Fn(usize, f32) -> f32 {
        let (sum, level) = (Cell::new(0.0), Cell::new(0.0));
        move |index, z| {
            sum.set(sum.get() + z);
            if index % 256 == 0 {
                level.set(z);
            }
            (self.key)(At { index, len, z, sum: sum.get(), level: level.get() })
        }
    }

    /// Returns a row of `len` keys with this distribution.
    pub(super) fn row<K: TestKey>(self, len: usize) -> Vec<K> {
        let key = self.in_row(len);
        normal(3, len).into_iter().enumerate().map(|(index, z)| key_from_score(key(index, z))).collect()
    }
}
