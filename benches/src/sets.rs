//! The named sets of shapes that `gpu-bench --set` chooses from.

use crate::shape::{Dtype, Shape};
use clap::ValueEnum;

/// Shapes that are measured together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Set {
    /// One or two shapes of each kind.
    Quick,
    /// The general comparison with the peers: 256 to 1,048,576 keys, 1 to 262,144 segments.
    Peers,
    /// Sparse attention: 8 to 512 rows of up to 262,144 scores.
    Attention,
    /// Routing to 6 or 8 of 64 to 512 experts.
    Routing,
    /// Sampling from vocabularies of 32,000 to 262,144 tokens.
    Sampling,
    /// Few long segments, of up to 64 Mi keys, and many selected items.
    Long,
    /// Segments of up to 64 Mi keys, most of which do not fit in a cluster's shared memory.
    Streaming,
    /// Shapes for calls whose segments differ in length.
    Ragged,
    /// The indexer of sparse attention: 1 to 4,096 rows of 1,024 to 1,048,576 keys, `k` of 512, 1,024 and
    /// 2,048.
    Indexer,
    /// The indexer in a prefill: thousands of rows.
    Prefill,
    /// A prefill of SGLang, for packed lengths: rows of about 7,000 keys.
    Packed,
    /// One shape with `k` from 16 to 8,192.
    K,
    /// A shape for each kind of kernel, for options and distributions.
    Variants,
    /// The shape on which the peers are timed with every distribution.
    Distributions,
    /// The column kernel: selections along a middle axis, and short rows with 64-bit keys or a mask. Each
    /// shape has its own inner size and options.
    Columns,
}

impl Set {
    /// Returns the shapes in this set.
    #[must_use]
    pub fn shapes(self) -> Vec<Shape> {
        let shapes = match self {
            Self::Quick => QUICK,
            Self::Peers => PEERS,
            Self::Attention => ATTENTION,
            Self::Routing => ROUTING,
            Self::Sampling => SAMPLING,
            Self::Long => LONG,
            Self::Streaming => STREAMING,
            Self::Ragged => RAGGED,
            Self::Indexer => INDEXER,
            Self::Prefill => PREFILL,
            Self::Packed => PACKED,
            Self::K => K,
            Self::Variants => VARIANTS,
            Self::Distributions => DISTRIBUTIONS,
            Self::Columns => &COLUMN_CALLS.map(|call| call.shape),
        };
        shapes.to_vec()
    }
}

/// A shape of [`Set::Columns`], with the settings that other sets take from the command line.
#[derive(Clone, Copy, Debug)]
pub struct ColumnCall {
    /// The key type and the dimensions.
    pub shape: Shape,
    /// The number of adjacent columns, as in `--inner`.
    pub inner: usize,
    /// Whether the call has the option `mask`.
    pub has_mask: bool,
}

impl ColumnCall {
    /// Returns the call with the dimensions of `shape`. The key type may differ, because `--dtype` replaces it.
    #[must_use]
    pub fn for_shape(shape: Shape) -> Option<Self> {
        COLUMN_CALLS.into_iter().find(|call| Shape { dtype: shape.dtype, ..call.shape } == shape)
    }

    /// Describes a selection along the middle axis of an array.
    const fn new(dtype: Dtype, [outer, length, inner]: [usize; 3], k: usize) -> Self {
        Self { shape: Shape { dtype, segments: outer * inner, length, k }, inner, has_mask: false }
    }
}

/// A list of shapes: a key type, then segments × length, k.
macro_rules! shapes {
    ($($dtype:ident { $($segments:literal x $length:expr, $k:expr;)* })*) => {
        &[$($(Shape { dtype: Dtype::$dtype, segments: $segments, length: $length, k: $k },)*)*]
    };
}

const MI: usize = 1 << 20;

const QUICK: &[Shape] = shapes! {
    F32 {
        1 x 131_072, 2048;
        64 x 131_072, 2048;
        256 x 131_072, 64;
        64 x 151_936, 20;
        65_536 x 256, 8;
        16_384 x 4096, 64;
        1 x 16 * MI, 1024;
        16 x MI, 1024;
    }
    Bf16 { 64 x 131_072, 2048; }
};

const PEERS: &[Shape] = shapes! {
    F32 {
        1 x 131_072, 64;
        8 x 131_072, 64;
        64 x 131_072, 64;
        256 x 131_072, 64;
        1 x 32_768, 2048;
        64 x 8192, 2048;
        64 x 32_768, 2048;
        64 x 65_536, 2048;
        1 x 131_072, 2048;
        64 x 131_072, 2048;
        512 x 131_072, 2048;
        65_536 x 256, 8;
        262_144 x 1024, 32;
        16_384 x 4096, 64;
        8192 x 16_384, 256;
        1 x MI, 1024;
        16 x MI, 1024;
        128 x MI, 1024;
        256 x MI, 100;
    }
    Bf16 {
        64 x 131_072, 64;
        64 x 65_536, 512;
        1 x 131_072, 512;
        512 x 131_072, 2048;
    }
};

const ATTENTION: &[Shape] = shapes! {
    F32 {
        8 x 1024, 512;
        8 x 8192, 2048;
        8 x 32_768, 2048;
        8 x 131_072, 2048;
        8 x 262_144, 2048;
        64 x 1024, 512;
        64 x 8192, 512;
        64 x 8192, 2048;
        64 x 32_768, 512;
        64 x 32_768, 1024;
        64 x 32_768, 2048;
        64 x 131_072, 2048;
        64 x 262_144, 2048;
        512 x 1024, 512;
        512 x 8192, 2048;
        512 x 32_768, 2048;
        512 x 131_072, 2048;
        512 x 262_144, 2048;
    }
    Bf16 {
        8 x 8192, 2048;
        8 x 131_072, 2048;
        64 x 1024, 512;
        64 x 8192, 2048;
        64 x 32_768, 2048;
        64 x 131_072, 2048;
        64 x 262_144, 2048;
        512 x 8192, 2048;
        512 x 131_072, 2048;
    }
};

const ROUTING: &[Shape] = shapes! {
    F32 {
        4096 x 64, 6;
        4096 x 128, 8;
        4096 x 256, 8;
        4096 x 512, 8;
        16_384 x 64, 6;
        16_384 x 128, 8;
        16_384 x 256, 8;
        16_384 x 512, 8;
        65_536 x 64, 6;
        65_536 x 128, 8;
        65_536 x 256, 8;
        65_536 x 512, 8;
    }
    Bf16 { 16_384 x 256, 8; }
};

const SAMPLING: &[Shape] = shapes! {
    F32 {
        1 x 32_000, 50;
        1 x 128_256, 50;
        1 x 151_936, 20;
        1 x 262_144, 100;
        32 x 32_000, 50;
        32 x 128_256, 50;
        32 x 151_936, 20;
        32 x 262_144, 100;
        256 x 32_000, 50;
        256 x 128_256, 50;
        256 x 151_936, 20;
        256 x 262_144, 100;
    }
    Bf16 { 32 x 151_936, 20; }
};

const LONG: &[Shape] = shapes! {
    F32 {
        1 x 131_072, 64;
        1 x 262_144, 1024;
        1 x 524_288, 1024;
        1 x MI, 1024;
        2 x MI, 100;
        4 x MI, 1024;
        8 x MI, 1024;
        16 x MI, 1024;
        1 x MI, 100_000;
        1 x 4 * MI, 1024;
        8 x 4 * MI, 1024;
        1 x 16 * MI, 1024;
        1 x 16 * MI, 100_000;
        8 x 16 * MI, 1024;
        1 x 64 * MI, 1024;
        8 x 64 * MI, 1024;
        64 x 131_072, 4096;
    }
};

const STREAMING: &[Shape] = shapes! {
    F32 {
        1 x MI, 1024;
        256 x MI, 1024;
        1 x 16 * MI, 1024;
        8 x 16 * MI, 1024;
        1 x 64 * MI, 1024;
    }
    Bf16 { 1 x 16 * MI, 1024; }
};

const RAGGED: &[Shape] = shapes! {
    F32 {
        65_536 x 256, 8;
        4096 x 4096, 64;
        512 x 32_768, 512;
        64 x 131_072, 64;
        64 x 131_072, 2048;
        16 x MI, 1024;
    }
    Bf16 { 64 x 131_072, 2048; }
};

const INDEXER: &[Shape] = shapes! {
    F32 {
        1 x 4096, 512;
        16 x 1024, 512;
        16 x MI, 512;
        128 x 8192, 512;
        256 x 131_072, 512;
        4096 x 1024, 512;
        4 x 262_144, 1024;
        16 x 65_536, 1024;
        64 x 32_768, 1024;
        512 x 16_384, 1024;
        2048 x 4096, 1024;
        1 x 8192, 2048;
        1 x 32_768, 2048;
        1 x 131_072, 2048;
        1 x MI, 2048;
        8 x 32_768, 2048;
        8 x 131_072, 2048;
        8 x MI, 2048;
        32 x 8192, 2048;
        32 x 65_536, 2048;
        32 x 262_144, 2048;
        64 x 16_384, 2048;
        64 x 131_072, 2048;
        64 x MI, 2048;
        128 x 32_768, 2048;
        128 x 131_072, 2048;
        256 x 65_536, 2048;
        256 x 262_144, 2048;
        1024 x 32_768, 2048;
        4096 x 8192, 2048;
    }
};

const PREFILL: &[Shape] = shapes! {
    F32 {
        8192 x 8192, 2048;
        8192 x 2048, 512;
        4096 x 1024, 512;
        2048 x 16_384, 2048;
        4096 x 32_768, 2048;
        4096 x 32_768, 512;
        1024 x 131_072, 2048;
    }
};

const PACKED: &[Shape] = shapes! {
    F32 {
        8192 x 32_768, 2048;
    }
};

const K: &[Shape] = shapes! {
    F32 {
        64 x 131_072, 16;
        64 x 131_072, 64;
        64 x 131_072, 256;
        64 x 131_072, 512;
        64 x 131_072, 1024;
        64 x 131_072, 2048;
        64 x 131_072, 4096;
        64 x 131_072, 8192;
    }
};

const VARIANTS: &[Shape] = shapes! {
    F32 {
        16_384 x 256, 8;
        16_384 x 1024, 32;
        512 x 8192, 512;
        1 x 131_072, 2048;
        64 x 131_072, 2048;
        256 x 151_936, 50;
        1 x MI, 1024;
        16 x MI, 1024;
        1 x 16 * MI, 1024;
    }
    Bf16 { 64 x 131_072, 2048; }
};

const DISTRIBUTIONS: &[Shape] = shapes! { F32 { 64 x 131_072, 2048; } };

const COLUMN_CALLS: [ColumnCall; 10] = [
    ColumnCall::new(Dtype::F32, [178, 32, 8192], 8),
    ColumnCall::new(Dtype::F32, [187, 256, 623], 1),
    ColumnCall::new(Dtype::F32, [13_799, 64, 8], 2),
    ColumnCall::new(Dtype::F32, [589, 4096, 8], 4),
    ColumnCall::new(Dtype::F32, [1, 13_979, 2048], 4),
    ColumnCall::new(Dtype::F32, [3, 2 * MI, 5], 2),
    ColumnCall::new(Dtype::Bf16, [4, 65_536, 256], 2),
    ColumnCall::new(Dtype::Bf16, [2, 6, 2 * MI], 4),
    ColumnCall::new(Dtype::F64, [MI, 32, 1], 3),
    ColumnCall { has_mask: true, ..ColumnCall::new(Dtype::F32, [765_565, 23, 1], 1) },
];

#[cfg(test)]
mod tests {
    use super::*;

    /// What is printed of a shape is what the command line takes. Two inputs in rotation fit the smallest GPU
    /// with clusters.
    #[test]
    fn shapes_read_as_they_print() {
        for shape in Set::value_variants().iter().flat_map(|set| set.shapes()) {
            let text = shape.to_string();
            assert_eq!(text.parse::<Shape>().map(|shape| shape.to_string()), Ok(text));
            assert!(shape.k <= shape.length && shape.segments * shape.length <= 1 << 29, "{shape}");
        }
    }
}
