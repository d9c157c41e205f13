//! The table of tile sizes. A *tile* is the set of keys that a subwarp, a warp or a block holds in registers.
//! Each tile size has its own kernel.

/// Invokes the macro `$then` with the table of tile sizes in brackets, followed by the tokens `$extra`. The
/// planner builds [`TILES`](crate::plan::TILES) from this table, and the device crate generates its entry
/// points from it. Each entry has this form:
///
/// ```text
/// family target "module" "suffix", threads per block:
///     keys per thread / groups per thread x threads per segment,
///     key bits => blocks per SM, … | options: key bits => blocks per SM, …;
/// ```
///
/// * `family` names the kernel family.
/// * `target` is always `any`, which means that the kernel does not need clusters.
/// * One kernel is compiled for each `key bits => blocks per SM`. Its entry point is named after the CUDA
///   `module`, the key width and the `suffix`. Its registers are limited so that an SM can hold
///   `blocks per SM` blocks.
/// * Only the block kernels have `/ groups per thread`. Each thread divides its keys into that many groups,
///   and the best key of each group is a delegate.
/// * The `options` part lists the key widths for which the kernel also has a form that supports options.
///
/// For each family and key width, the tiles are listed in ascending size.
#[macro_export]
#[doc(hidden)]
macro_rules! with_tiles {
    ($then:ident! { $($extra:tt)* }) => {
        $then! {
            [
                // The suffix is the maximum segment length.
                Subwarp any "subwarp" "x64", 128: 16 x 4, 8 => 6, 16 => 6, 32 => 6;
                Subwarp any "subwarp" "x128", 128: 32 x 4, 8 => 5, 16 => 5, 32 => 6;
                Subwarp any "subwarp" "x256", 128: 32 x 8, 8 => 5, 16 => 6, 32 => 6;

                // The suffix is the number of keys per lane.
                Warp any "warp" "x2", 128: 2 x 32, 8 => 5, 16 => 5, 32 => 5, 64 => 5;
                Warp any "warp" "x4", 128: 4 x 32, 8 => 7, 16 => 7, 32 => 7, 64 => 6;
                Warp any "warp" "x8", 128: 8 x 32, 8 => 7, 16 => 7, 32 => 7, 64 => 6
                    | options: 16 => 7, 32 => 7;
                Warp any "warp" "x16", 128: 16 x 32, 8 => 6, 16 => 6, 32 => 6, 64 => 5;
                Warp any "warp" "x32", 128: 32 x 32, 8 => 5, 16 => 6, 32 => 6, 64 => 3
                    | options: 16 => 6, 32 => 6;

                // The suffix is the maximum segment length. The last five kernels use more threads for the
                // same length, which is faster if there are few segments. Their suffix adds the thread count.
                Block any "block" "x1024", 128: 8 / 1 x 128, 8 => 7, 16 => 7, 32 => 7, 64 => 5;
                Block any "block" "x2048", 128: 16 / 2 x 128, 8 => 7, 16 => 7, 32 => 7, 64 => 5;
                Block any "block" "x4096", 128: 32 / 4 x 128, 8 => 6, 16 => 6, 32 => 6, 64 => 3;
                Block any "block" "x8192", 256: 32 / 4 x 256, 8 => 4, 16 => 4, 32 => 4, 64 => 2;
                Block any "block" "x16384", 512: 32 / 4 x 512, 8 => 2, 16 => 2, 32 => 2, 64 => 1;
                BlockOfMoreThreads any "block" "x1024_t256", 256: 4 / 1 x 256, 16 => 4, 32 => 4;
                BlockOfMoreThreads any "block" "x2048_t256", 256: 8 / 1 x 256, 16 => 4, 32 => 4;
                BlockOfMoreThreads any "block" "x4096_t256", 256: 16 / 2 x 256, 16 => 4, 32 => 4;
                BlockOfMoreThreads any "block" "x8192_t1024", 1024: 8 / 2 x 1024, 16 => 1, 32 => 1;
                BlockOfMoreThreads any "block" "x16384_t1024", 1024: 16 / 4 x 1024, 16 => 1, 32 => 1;
            ]
            $($extra)*
        }
    };
}
