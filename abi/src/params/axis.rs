//! Addressing of segments that run along one axis of a multi-dimensional array.

/// The strides that locate segments which run along one axis of an array.
///
/// The array is viewed as having the shape `[outer, axis, inner]`, with one segment for each pair of an outer
/// and an inner coordinate. For example, the columns of a matrix have the shape `[1, rows, columns]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct AxisStrides {
    /// Stride of the dimensions before the axis, in elements of the key buffer.
    pub outer_stride: u64,
    /// Stride of the dimensions after the axis, in elements of the key buffer.
    pub inner_stride: u64,
    /// Product of the dimensions after the axis; 1 if the segments do not run along an axis.
    pub inner_size: u32,
    /// Padding; always 0.
    pub reserved: u32,
}

impl AxisStrides {
    /// The strides of a call whose segments do not run along an axis.
    pub const NONE: Self = Self { outer_stride: 0, inner_stride: 0, inner_size: 1, reserved: 0 };

    /// Returns the offset of the first key of `segment` in the key buffer, in elements.
    #[must_use]
    #[inline(always)]
    pub const fn first_key_offset(self, segment: u64) -> u64 {
        let (outer, inner) = self.outer_and_inner(segment);
        outer.wrapping_mul(self.outer_stride).wrapping_add(inner.wrapping_mul(self.inner_stride))
    }

    /// Returns the offset of the first item of `segment`, in elements of an output whose axis has the length
    /// `pitch`. Consecutive items of a segment are [`inner_size`](Self::inner_size) elements apart.
    #[must_use]
    #[inline(always)]
    pub const fn first_item_offset(self, segment: u64, pitch: u64) -> u64 {
        let (outer, inner) = self.outer_and_inner(segment);
        outer.wrapping_mul(pitch).wrapping_mul(self.inner_size as u64).wrapping_add(inner)
    }

    /// Splits the index of a segment into its coordinates before and after the axis.
    #[inline(always)]
    const fn outer_and_inner(self, segment: u64) -> (u64, u64) {
        let inner_size = if self.inner_size == 0 { 1 } else { self.inner_size as u64 };
        (segment / inner_size, segment % inner_size)
    }
}

const _: () = assert!(size_of::<AxisStrides>() == 24 && align_of::<AxisStrides>() == 8);

#[cfg(test)]
mod tests {
    use super::AxisStrides;

    /// The segments run along the middle axis. The input has the shape `[2, 5, 3]`, and the outputs
    /// `[2, 4, 3]`.
    #[test]
    fn offsets_of_segments_along_the_middle_axis() {
        let axis = AxisStrides { outer_stride: 15, inner_stride: 1, inner_size: 3, reserved: 0 };
        assert_eq!([0, 1, 2, 3, 5].map(|segment| axis.first_key_offset(segment)), [0, 1, 2, 15, 17]);
        assert_eq!([0, 1, 2, 3, 5].map(|segment| axis.first_item_offset(segment, 4)), [0, 1, 2, 12, 14]);
        assert_eq!([0, 7].map(|segment| AxisStrides::NONE.first_item_offset(segment, 4)), [0, 28]);
    }
}
