//! Ways to bound the k-th key, so that few candidates are left: by a block's [`sample`], or by a larger one
//! that many blocks take together ([`group_sample`]).

pub mod group_sample;
pub mod sample;
