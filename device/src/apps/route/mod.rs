//! Group-limited expert routing for mixture-of-experts models, as in DeepSeek-V3. In this module, a *group*
//! is a set of adjacent experts, not a set of blocks.
//!
//! 1. *Score.* A token's logits are converted to scores. Adding the bias gives the *keys*, which are encoded
//!    so that the smallest is the best.
//! 2. *Select groups.* Each group of experts is rated by its best one or two keys, and only the best groups
//!    remain.
//! 3. *Rank.* The k best experts of the remaining groups are selected and sorted.
//! 4. *Write.* The weight of a selected expert is its score without the bias, normalised or scaled if the
//!    call asks for that.
//!
//! Some routers *select by logits*: they rank the experts by their raw logits, and compute scores only for
//! the selected experts, in step 4.
//!
//! Sums are computed in the same order as in the CPU engine, so the weights match it bit for bit.
//!
//! There are two kernels. [`by_warp`] supports every router, and executes the fewest instructions.
//! [`by_block`] is faster as long as the blocks of all tokens fit on the GPU at once.

pub mod by_block;
pub mod by_warp;
mod scores;
mod token;
