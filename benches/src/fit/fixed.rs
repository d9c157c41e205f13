//! The calls that `gpu-bench --fit` times on fixed shapes, as opposed to random ones.

use super::{Case, fixed_shapes};
use crate::contract::{Contract, Order, Outputs, Pair};
use crate::lengths::Lengths;
use crate::options::{Extra, Options};
use crate::sets::Set;
use crate::shape::{Dtype, Shape};
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom;

/// A group of calls to time on each fixed shape.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum FixedCalls {
    /// Full rows without options.
    Plain,
    /// Calls with lengths in device memory, with options or with sorted output.
    Options,
}

/// One call of a [`FixedCalls`] group, without its shape.
#[derive(Clone, Copy, Debug)]
pub struct FixedCall {
    /// The guarantees on determinism and order.
    pub contract: Contract,
    /// Whether the call writes keys, indices or both.
    pub outputs: Outputs,
    /// The call's options.
    pub options: Options,
    /// The lengths of the rows.
    pub lengths: Lengths,
}

impl FixedCall {
    /// Returns the case for this call on `shape`, without timings.
    #[must_use]
    pub fn case(self, shape: Shape) -> Case {
        Case::for_call(shape, self.contract, self.options, self.lengths)
    }
}

impl FixedCalls {
    /// Returns the shapes on which the cost model has timings of these calls. They are shuffled, so that a
    /// run that is cut short still times a representative sample.
    #[must_use]
    pub fn shapes(self, seed: u64) -> Vec<Shape> {
        let known = [Set::Indexer, Set::Variants].map(Set::shapes).concat();
        let mut shapes = fixed_shapes();
        let few = Vec::from_iter(shapes.iter().copied().filter(|shape| known.contains(shape)));
        match self {
            Self::Options => shapes = few,
            Self::Plain => {
                for wide in few.iter().map(|&shape| Shape { dtype: Dtype::F64, ..shape }) {
                    shapes.extend(Some(wide).filter(|wide| !shapes.contains(wide)));
                }
            }
        }
        shapes.shuffle(&mut Xoshiro256PlusPlus::seed_from_u64(seed));
        shapes
    }

    /// Returns the calls to time on each shape. Calls with the same lengths are adjacent, since they share
    /// buffers.
    #[must_use]
    pub fn calls_per_shape(self) -> Vec<FixedCall> {
        let plain = FixedCall {
            contract: Contract { pair: Pair::Nondet, order: Order::Unsorted },
            outputs: Outputs::Pairs,
            options: Options::NONE,
            lengths: Lengths::Full,
        };
        let paged = Options::NONE.with(Extra::Pages).with(Extra::Fill);
        let ragged = |lengths, options| FixedCall { lengths, options, outputs: Outputs::Index, ..plain };
        let with = |extra| FixedCall { options: Options::NONE.with(extra), ..plain };
        match self {
            Self::Plain => vec![plain],
            Self::Options => vec![
                ragged(Lengths::FullOnDevice, paged),
                ragged(Lengths::FullOnDevice, Options::NONE),
                ragged(Lengths::Mixed, paged),
                // The planner tells these apart: any option, one that leaves keys out, and the order by
                // index.
                with(Extra::Kth),
                with(Extra::Mask),
                with(Extra::ByIndex),
                FixedCall { contract: Contract { order: Order::Sorted, ..plain.contract }, ..plain },
            ],
        }
    }
}
