//! Group-limited expert routing for mixture-of-experts models, as in DeepSeek-V3.
//!
//! 1. *Score.* A token's logits become scores, and with the bias *keys*, of which the least is the best.
//! 2. *Groups.* The one or two best keys of a group give its own. All but the best groups drop out.
//! 3. *Rank.* The k best experts of the other groups are put in order.
//! 4. *Write.* They get their scores without the bias as weights, scaled if the call asks for it.
//!
//! Sums are taken in the order of the CPU engine, so that the weights have its bits. [`by_warp`] takes
//! any router and the fewest instructions. [`by_block`] takes less time while the GPU has room for all
//! tokens.

pub mod by_block;
pub mod by_warp;
mod scores;
mod token;
