//! Ways to bound the k-th key, so that few candidates are left: by a block's [`sample`], by a larger one that
//! many blocks take together ([`group_sample`]), or by [`delegates`].

pub mod delegates;
pub mod group_sample;
pub mod sample;
