//! libFuzzer's entry point for `sanctum_fuzz::virtqueue`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| sanctum_fuzz::virtqueue(data));
