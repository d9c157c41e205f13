/// Strides of segments that run along one axis of an array. 24 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct AxisStrides {
    /// Stride of the dimensions before the axis, in elements of the key buffer.
    pub outer_stride: u64,
    /// Stride of the dimensions after it.
    pub inner_stride: u64,
    /// The product of the dimensions after it; 1 if segments do not run along an axis.
    pub inner_size: u32,
    /// Zero.
    pub reserved: u32,
}

impl AxisStrides {
    /// Segments do not run along an axis.
    pub const NONE: Self = Self { outer_stride: 0, inner_stride: 0, inner_size: 1, reserved: 0 };

    /// The element of the key buffer that holds the first key of segment `line`.
    #[must_use]
    #[inline(always)]
    pub const fn first_key_offset(self, line: u64) -> u64 {
        let (outer, inner) = self.outer_and_inner(line);
        outer.wrapping_mul(self.outer_stride).wrapping_add(inner.wrapping_mul(self.inner_stride))
    }

    /// The element of an output that holds item 0 of segment `line`, in an output whose axis has the length
    /// `pitch`. The next item lies [`inner`](Self::inner) elements further.
    #[must_use]
    #[inline(always)]
    pub const fn first_item_offset(self, line: u64, pitch: u64) -> u64 {
        let (outer, inner) = self.outer_and_inner(line);
        outer.wrapping_mul(pitch).wrapping_mul(self.inner_size as u64).wrapping_add(inner)
    }

    #[inline(always)]
    const fn outer_and_inner(self, line: u64) -> (u64, u64) {
        let inner = if self.inner_size == 0 { 1 } else { self.inner_size as u64 };
        (line / inner, line % inner)
    }
}

const _: () = assert!(size_of::<AxisStrides>() == 24 && align_of::<AxisStrides>() == 8);

#[cfg(test)]
mod tests {
    use super::AxisStrides;

    /// Along the middle axis of an array of shape [2, 5, 3], and of outputs of shape [2, 4, 3].
    #[test]
    fn lines_lie_side_by_side() {
        let axis = AxisStrides { outer_stride: 15, inner_stride: 1, inner_size: 3, reserved: 0 };
        assert_eq!([0, 1, 2, 3, 5].map(|line| axis.first_key_offset(line)), [0, 1, 2, 15, 17]);
        assert_eq!([0, 1, 2, 3, 5].map(|line| axis.first_item_offset(line, 4)), [0, 1, 2, 12, 14]);
        assert_eq!([0, 7].map(|line| AxisStrides::NONE.first_item_offset(line, 4)), [0, 28]);
    }
}
