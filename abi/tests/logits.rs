//! The arithmetic on logits against that of the standard library, in `f64`.

use cluster_topk_abi::logits::{exp, sigmoid, widened};

#[test]
fn exp_and_sigmoid_are_accurate() {
    let near = |found: f32, exact: f64, ulps: f64| {
        (f64::from(found) - exact).abs() <= ulps * f64::from(f32::EPSILON) * exact
    };
    for x in (0..87f32.to_bits()).step_by(4099).map(f32::from_bits) {
        assert!(near(exp(-x), f64::from(-x).exp(), 1.0), "{x}");
        for x in [x, -x] {
            assert!(near(sigmoid(x), 1.0 / (1.0 + f64::from(-x).exp()), 2.0), "{x}");
        }
    }
    assert_eq!([0.0, -0.0, -87.0, f32::NEG_INFINITY, f32::NAN].map(exp), [1.0, 1.0, 0.0, 0.0, 0.0]);
    assert_eq!([0.0, f32::INFINITY, f32::NEG_INFINITY, f32::NAN].map(sigmoid), [0.5, 1.0, 0.0, 0.0]);
}

#[test]
fn every_f16_is_widened_exactly() {
    for bits in 0..1 << 16 {
        let (exponent, fraction) = (bits >> 10 & 31, f64::from(bits & 1023) / 1024.0);
        let magnitude = match exponent {
            0 => fraction / 16384.0,
            31 if fraction == 0.0 => f64::INFINITY,
            31 => f64::NAN,
            _ => (1.0 + fraction) * 2f64.powi(exponent - 15),
        };
        let (found, exact) =
            (f64::from(widened(bits as u32, 2, false)), if bits >> 15 == 0 { magnitude } else { -magnitude });
        assert!(found.to_bits() == exact.to_bits() || found.is_nan() && exact.is_nan(), "{bits:#x}");
    }
}
