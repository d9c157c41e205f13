//! Determinism, tie-breaking and output order.
//!
//! # Two questions
//!
//! The result of a top-k call depends on two independent choices:
//!
//! 1. **Which items are selected?** This is only ambiguous when several keys equal the k-th key and they do
//!    not all fit into the output. The *determinism* level says how reproducible the choice among those keys
//!    is, and the *tie-break* says which of them are selected.
//! 2. **In what order are the items written?** The *output ordering* controls this. It never changes which
//!    items are selected.
//!
//! Together these choices are the *contract* of a call. You state each choice with a *token*, which is a unit
//! struct, and pass the tokens as a tuple to [`Env::require`](crate::Env::require):
//!
//! ```
//! use cluster_topk::prelude::*;
//! let env = Env::cpu().require((GpuToGpu, PreferSmallerIndex, Sorted));
//! # let _ = env;
//! ```
//!
//! # The tokens
//!
//! | category | token | guarantee |
//! | --- | --- | --- |
//! | determinism | [`NotGuaranteed`] | a correct set of items, which may differ between runs |
//! | | [`RunToRun`] | the same items whenever the same device gets the same keys |
//! | | [`GpuToGpu`] | the same items on all GPUs of one architecture |
//! | tie-break | [`Unspecified`] | the library chooses among the keys that tie with the k-th key |
//! | | [`PreferSmallerIndex`] | the tied keys with the smallest indices are selected |
//! | | [`PreferLargerIndex`] | the tied keys with the largest indices are selected |
//! | ordering | [`Unsorted`] | any order, which may differ between runs |
//! | | [`Sorted`] | best key first (largest for `max_*`, smallest for `min_*`), with equal keys in any order |
//! | | [`StableSorted`] | best key first, with equal keys in ascending index order, under any tie-break |
//! | | [`SortedByIndex`] | ascending index order, regardless of the keys |
//!
//! Specify both a determinism level and a tie-break, or neither. `Unspecified` can be combined with any
//! determinism level. A tie-break by index determines the selected set on every device, so it can only be
//! combined with `GpuToGpu`. Any other combination is a compile error.
//!
//! # Defaults
//!
//! The default is `(GpuToGpu, PreferSmallerIndex)` for the selected set, and `StableSorted` for the order.
//! This is the strongest contract. You may list tokens in any order. If you call `require` again, it changes
//! only the choices that you name.
//!
//! ```
//! use cluster_topk::prelude::*;
//! use cluster_topk::requirement::{Contract, Requirements};
//! fn meaning<R: Requirements>(_: R) -> Contract {
//!     R::CONTRACT
//! }
//! assert_eq!(meaning(()), meaning((StableSorted, PreferSmallerIndex, GpuToGpu)));
//! assert_eq!(meaning(Sorted), meaning((GpuToGpu, Sorted, PreferSmallerIndex)));
//! assert_eq!(meaning((Unspecified, RunToRun)), meaning((RunToRun, Unspecified, StableSorted)));
//! ```
//!
//! # What determinism guarantees
//!
//! Determinism applies to the *set* of selected items, not to their order. An `Unsorted` result may contain
//! the same items in different positions on the next run, and a `Sorted` result may swap equal keys.
//!
//! To get bit-identical output on every device and engine, combine a tie-break by index with `StableSorted`
//! or `SortedByIndex`. With `Unspecified`, each engine breaks ties in its own way, so the CPU and a GPU may
//! disagree.
//!
//! `RunToRun` and `GpuToGpu` are also *batch-invariant*. The items selected from a segment depend only on its
//! keys, `k`, the direction, and options such as a mask. They do not depend on the other segments, the
//! segment's position in the batch, or the batch size. This is stronger than the usual meaning of
//! "run-to-run", which only covers repeating the whole call.
//!
//! ```
//! use cluster_topk::prelude::*;
//! let env = Env::cpu().require((RunToRun, Unspecified, StableSorted));
//! let (mut alone, mut batched) = ([0u32; 2], [0u32; 6]);
//! max_indices(&[7, 7, 7], 2, &mut alone).run(&env)?;
//! max_indices(Segments::rows(&[9, 9, 9, 7, 7, 7, 1, 2, 3], 3, 3), 2, &mut batched).run(&env)?;
//! assert_eq!(alone, batched[2..4]);
//! # Ok::<(), cluster_topk::Error>(())
//! ```
//!
//! # The order of floats
//!
//! −0.0 and +0.0 compare equal, so they tie like any other equal keys. NaNs are the largest keys, as in
//! PyTorch and NumPy. The full order is −∞ < … < −0.0 = +0.0 < … < +∞ < +NaN < −NaN. Selected keys are copied
//! to the output bit for bit.
//!
//! ```
//! use cluster_topk::prelude::*;
//! let keys = [-0.0f32, 0.0, -f32::NAN, f32::INFINITY, f32::NAN];
//! let mut out = [0.0f32; 5];
//! max_keys(&keys, 5, &mut out).run(&Env::cpu())?;
//! let bits = out.map(f32::to_bits);
//! assert_eq!(bits, [-f32::NAN, f32::NAN, f32::INFINITY, -0.0, 0.0].map(f32::to_bits));
//! # Ok::<(), cluster_topk::Error>(())
//! ```
//!
//! Use [`nan_order`](crate::Request::nan_order) to make NaNs the smallest keys, to rank them last in either
//! direction, or to order them by sign and payload as CUB does.
//!
//! # Worked example
//!
//! Suppose that we select the three largest of these six keys:
//!
//! | index | 0 | 1 | 2 | 3 | 4 | 5 |
//! | --- | --- | --- | --- | --- | --- | --- |
//! | **key** | 10 | 8 | 8 | 8 | 6 | 5 |
//!
//! The 10 is always selected. The three 8s, at indices 1, 2 and 3, tie for the two remaining slots. The table
//! shows what two consecutive runs could return under each contract, with each item written as key@index:
//!
//! | | `Unsorted` | `Sorted` | `StableSorted` |
//! | --- | --- | --- | --- |
//! | `NotGuaranteed, Unspecified` | 8@3 8@2 10@0, then 8@1 10@0 8@3 | 10@0 8@3 8@2, then 10@0 8@1 8@3 | 10@0 8@2 8@3, then 10@0 8@1 8@3 |
//! | `RunToRun` or `GpuToGpu, Unspecified` | 8@2 10@0 8@3, then 10@0 8@3 8@2 | 10@0 8@3 8@2, then 10@0 8@2 8@3 | 10@0 8@2 8@3, both times |
//! | `GpuToGpu, PreferSmallerIndex` | 8@1 8@2 10@0, then 8@2 10@0 8@1 | 10@0 8@2 8@1, then 10@0 8@1 8@2 | 10@0 8@1 8@2, both times |
//! | `GpuToGpu, PreferLargerIndex` | 8@2 10@0 8@3, then 8@3 8@2 10@0 | 10@0 8@3 8@2, then 10@0 8@2 8@3 | 10@0 8@2 8@3, both times |
//!
//! The row of the table determines which items are selected, and the column determines their order. Only in
//! the first row can the items change between runs. The last row shows that `PreferLargerIndex` affects the
//! selected set but not the order: `StableSorted` still writes 8@2 before 8@3.
//!
//! The following program checks the guarantee in each cell:
#![doc = include_str!("worked_example.md")]
//!
//! # Choosing a contract
//!
//! | use case | contract |
//! | --- | --- |
//! | bit-identical results on every run and device, for tests, reproducible evaluation or bisecting a regression | the default |
//! | sorted results, where the order of equal keys does not matter | `Sorted` |
//! | the same set of items on every device, in any order, as for a mask or a sparsifier | `Unsorted` |
//! | indices for a later gather from memory, as in sparse attention | `SortedByIndex` |
//! | maximum speed, where any correct result is acceptable | `(NotGuaranteed, Unspecified, Unsorted)` |
//! | vector search candidates that are re-ranked later by exact distance | `(NotGuaranteed, Unspecified, Unsorted)` |
//! | vector search results that are shown to a user | `(NotGuaranteed, Unspecified, Sorted)`, or just `Sorted` if pagination must not repeat items |
//! | top-k logits for your own sampler, reproducible from a seed | the default, because a sampler that accumulates probabilities depends on their order |
//! | top-k logits for your own sampler, without reproducibility | `(NotGuaranteed, Unspecified, Sorted)` |
//! | MoE routing that agrees across devices and batches, although low-precision gates often tie | `Unsorted` |
//! | gradient sparsification that is reproducible on one device | `(RunToRun, Unspecified, Unsorted)` |
//! | the most recent of equal items, when the index represents time | `(GpuToGpu, PreferLargerIndex)`, plus an ordering if you do not want `StableSorted` |
//!
//! # Migrating from other libraries
//!
//! ## CUB
//!
//! The tokens have the same names as the values of `cuda::execution::determinism`, `tie_break` and
//! `output_ordering`, written in camel case, and the same combinations are valid. The differences from
//! `cuda-cccl` 1.2.1 are:
//!
//! * CUB's batched top-k only writes unsorted output. It rejects sorted output at compile time, although that
//!   is its documented default. It supports deterministic selection only on sm_90 and newer. This library
//!   supports every contract on every engine.
//! * This library accepts the tokens in any order, and its deterministic results do not depend on the batch.
//!
//! If you pass no requirement, you get the strongest contract. The fastest one is
//! `(NotGuaranteed, Unspecified, Unsorted)`. To handle NaNs and short rows as CUB does, add
//! `.nan_order(NanOrder::BySignAndPayload).without_fill()`.
//!
//! ## PyTorch
//!
//! `torch.topk` makes no guarantee about ties.
//!
//! | PyTorch | this library |
//! | --- | --- |
//! | `topk(x, k)`, `sorted=True` | [`max_keys_and_indices`](crate::max_keys_and_indices) with `(NotGuaranteed, Unspecified, Sorted)` or a stronger contract |
//! | `sorted=False` | `(NotGuaranteed, Unspecified, Unsorted)` or a stronger contract |
//! | `dim` | [`Segments::axis`](crate::Segments::axis) |
//! | NaN is the largest key | the default |
//! | `largest=False` | [`min_keys_and_indices`](crate::min_keys_and_indices) |
//! | int64 indices | an `i64` index buffer |
//! | the first k results of `sort(stable=True)` | the default |
//! | a `k` larger than the row raises an error | returns the whole row and [pads](crate::Request::without_fill) the rest of the output |
//!
//! ## NumPy
//!
//! `argpartition` corresponds to `(NotGuaranteed, Unspecified, Unsorted)`. `argsort(kind="stable")[:k]` gives
//! the same result as [`min_indices`](crate::min_indices) with the default contract. The reversed form,
//! `argsort(kind="stable")[::-1][:k]`, puts equal keys in *descending* index order, and has no equivalent
//! here.
//!
//! [`NotGuaranteed`]: crate::requirement::NotGuaranteed
//! [`RunToRun`]: crate::requirement::RunToRun
//! [`GpuToGpu`]: crate::requirement::GpuToGpu
//! [`Unspecified`]: crate::requirement::Unspecified
//! [`PreferSmallerIndex`]: crate::requirement::PreferSmallerIndex
//! [`PreferLargerIndex`]: crate::requirement::PreferLargerIndex
//! [`Unsorted`]: crate::requirement::Unsorted
//! [`Sorted`]: crate::requirement::Sorted
//! [`StableSorted`]: crate::requirement::StableSorted
//! [`SortedByIndex`]: crate::requirement::SortedByIndex
