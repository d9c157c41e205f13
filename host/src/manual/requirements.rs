//! Which items come back, and in what order.
//!
//! # Two questions
//!
//! A selection answers two independent questions:
//!
//! 1. **Which items?** The keys decide, unless more items share the k-th key than can be selected. A
//!    *determinism* level says how reproducible the choice among these is, and a *tie-break* says which of
//!    them are selected.
//! 2. **In what order are they written?** An *output ordering* decides that. It never changes which items are
//!    selected.
//!
//! The answers are *tokens*, values of marker types, which you pass as one tuple to
//! [`Env::require`](crate::Env::require):
//!
//! ```
//! use cluster_topk::prelude::*;
//! let env = Env::cpu().require((GpuToGpu, PreferSmallerIndex, Sorted));
//! # let _ = env;
//! ```
//!
//! # The three axes
//!
//! | axis | token | the caller gets |
//! | --- | --- | --- |
//! | determinism | [`NotGuaranteed`] | any correct set of items, possibly a different one the next time |
//! | | [`RunToRun`] | the same items whenever this device is given the same keys |
//! | | [`GpuToGpu`] | the same items on every device of an architecture |
//! | tie-break | [`Unspecified`] | the library picks among the items that tie with the k-th |
//! | | [`PreferSmallerIndex`] | those that come first in their segment are kept |
//! | | [`PreferLargerIndex`] | those that come last in their segment are kept |
//! | ordering | [`Unsorted`] | any order, possibly a different one the next time |
//! | | [`Sorted`] | best key first (largest for `max_*`, smallest for `min_*`); equal keys in any order |
//! | | [`StableSorted`] | best key first; equal keys by ascending index, whichever tie-break chose them |
//! | | [`SortedByIndex`] | by ascending index, whatever the keys are |
//!
//! Give a determinism and a tie-break together, or leave both out. `Unspecified` goes with every determinism.
//! A tie-break by index fixes the set on every device, so it requires `GpuToGpu`; other levels do not
//! compile.
//!
//! # Defaults
//!
//! Each question has its own default: the pair (`GpuToGpu`, `PreferSmallerIndex`), and the ordering
//! `StableSorted`. Together they are the strongest contract. Tokens may come in any order. A further
//! `require` changes only the answers that it names.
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
//! # What determinism promises
//!
//! Determinism is about the *set*, not about the order: an `Unsorted` result may hold the same items in other
//! places the next time, and a `Sorted` one may exchange equal keys. With a tie-break by index,
//! `StableSorted` and `SortedByIndex` fix the *sequence*, bit for bit, on every device and on every engine of
//! this library. With `Unspecified` each engine makes its own choice; give a tie-break where the CPU and a
//! GPU must agree.
//!
//! At `RunToRun` and `GpuToGpu` the set of a segment depends only on its keys, `k`, the direction, and
//! options such as a mask. It does not depend on the segment's neighbours, its place in the batch, or the
//! batch's size. So a query keeps its answer when the batch around it changes. That is more than
//! "run-to-run" often means elsewhere, which is only the same answer to the same *whole* call.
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
//! −0.0 and +0.0 are equal, so they tie like any two equal keys and the index decides between them. NaNs are
//! the largest keys, as in torch and NumPy: −∞ < … < −0.0 = +0.0 < … < +∞ < +NaN < −NaN. Selected keys are
//! returned bit for bit.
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
//! [`nan_order`](crate::Request::nan_order) makes NaNs the smallest or the worst keys instead, or orders them
//! by sign and payload, as CUB does.
//!
//! # Worked example
//!
//! Six keys, the three largest:
//!
//! | index | 0 | 1 | 2 | 3 | 4 | 5 |
//! | --- | --- | --- | --- | --- | --- | --- |
//! | **key** | 10 | 8 | 8 | 8 | 6 | 5 |
//!
//! The 10 is selected. Three 8s, at the indices 1, 2 and 3, tie for the two places left. Two runs might write
//! this, as key@index:
//!
//! | | `Unsorted` | `Sorted` | `StableSorted` |
//! | --- | --- | --- | --- |
//! | `NotGuaranteed, Unspecified` | 8@3 8@2 10@0, then 8@1 10@0 8@3 | 10@0 8@3 8@2, then 10@0 8@1 8@3 | 10@0 8@2 8@3, then 10@0 8@1 8@3 |
//! | `RunToRun` or `GpuToGpu, Unspecified` | 8@2 10@0 8@3, then 10@0 8@3 8@2 | 10@0 8@3 8@2, then 10@0 8@2 8@3 | 10@0 8@2 8@3, both times |
//! | `GpuToGpu, PreferSmallerIndex` | 8@1 8@2 10@0, then 8@2 10@0 8@1 | 10@0 8@2 8@1, then 10@0 8@1 8@2 | 10@0 8@1 8@2, both times |
//! | `GpuToGpu, PreferLargerIndex` | 8@2 10@0 8@3, then 8@3 8@2 10@0 | 10@0 8@3 8@2, then 10@0 8@2 8@3 | 10@0 8@2 8@3, both times |
//!
//! Going down a column changes which items are selected. Going along a row keeps the items (except in the
//! first row), and makes their order stricter. The last row shows that `PreferLargerIndex` affects the set
//! alone: `StableSorted` still writes 8@2 before 8@3. This program asserts what each cell promises:
#![doc = include_str!("worked_example.md")]
//!
//! # Which requirement for which use
//!
//! | you want | write |
//! | --- | --- |
//! | the same bytes every time, everywhere: tests, reproducible evaluation, bisecting a regression | nothing: the default |
//! | the best items in order, equal keys may trade places | `Sorted` |
//! | the same items everywhere, the order does not matter (a mask, a sparsifier) | `Unsorted` |
//! | items that are gathered from memory later, as in sparse attention | `SortedByIndex` |
//! | speed alone; any right answer will do | `(NotGuaranteed, Unspecified, Unsorted)` |
//! | candidates of a vector search, re-ranked later by exact distance | `(NotGuaranteed, Unspecified, Unsorted)` |
//! | neighbours of a vector search, shown to a user | `(NotGuaranteed, Unspecified, Sorted)`, or `Sorted` where paging must not repeat items |
//! | the next token of a language model, sampled from the k largest logits with a seed that must replay | nothing: the default. Sampling adds up probabilities in output order |
//! | the same, if it need not replay | `(NotGuaranteed, Unspecified, Sorted)` |
//! | the experts of a mixture, routed alike on every device and in every batch: low-precision gates tie often | `Unsorted` |
//! | gradients to send after sparsifying, on one device, repeatable | `(RunToRun, Unspecified, Unsorted)` |
//! | the most recent of equal items, where the index is a time | `(GpuToGpu, PreferLargerIndex)`, and an ordering if it should not be stable-sorted |
//!
//! # Coming from elsewhere
//!
//! **CUB.** The tokens have the names of `cuda::execution::determinism`, `tie_break` and `output_ordering`,
//! in camel case, and the legal pairs are the same. What differs: in the version compared
//! (`cuda-cccl` 1.2.1), CUB's batched top-k writes unsorted output only, and serves deterministic sets on
//! sm_90 and newer only. It rejects sorted output at compile time, although that is its own default.
//! Here every engine serves every contract, tokens may come in any order, and the set of a segment does not
//! depend on its batch. Passing no requirement gives the strongest contract, not the fastest; the fastest is
//! `(NotGuaranteed, Unspecified, Unsorted)`. For CUB's NaNs and short rows add
//! `.nan_order(NanOrder::BySignAndPayload).without_fill()`.
//!
//! **torch.** `torch.topk` promises nothing about ties:
//!
//! | torch | here |
//! | --- | --- |
//! | `topk(x, k)`, `sorted=True` | [`max_keys_and_indices`](crate::max_keys_and_indices), `(NotGuaranteed, Unspecified, Sorted)` or stronger |
//! | `sorted=False` | `(NotGuaranteed, Unspecified, Unsorted)` or stronger |
//! | `dim` | [`Segments::axis`](crate::Segments::axis) |
//! | NaN is the largest key | the default |
//! | `largest=False` | [`min_keys_and_indices`](crate::min_keys_and_indices) |
//! | int64 indices | an index buffer of `i64` |
//! | `sort(stable=True)`, then the first k | the default |
//! | `k` larger than the row: an error | the whole row; the rest of the output is [filled](crate::Request::without_fill) |
//!
//! **NumPy.** `argpartition` is `(NotGuaranteed, Unspecified, Unsorted)`; `argsort(kind="stable")[:k]` is the
//! default of [`min_indices`](crate::min_indices). Its reverse, `[::-1][:k]`, puts equal keys by *descending*
//! index, which no ordering here does.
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
