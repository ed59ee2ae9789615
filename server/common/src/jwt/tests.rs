//! Keys and tokens that OpenSSL has made. The tokens of Ed25519, and what a node does with them,
//! are in the tests of the server.

use super::*;

const RSA_KEY: &str = "\
-----BEGIN PUBLIC KEY-----
MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEAvOYedZ7cR0wyaXxlAMRZ
VjriDj7HZ2sbfj3N86cVQSXaPczFvttGOiV5JD//WPGNkjVmhJqFzr5MHBsoYRFg
wy7GNb4vCjEZ3R1li2YIFiFLKWKDE3ZPd+Q+CMc1ytOiU6LOYIpPApSK5Af5LSvK
EmnosaLfpNVEQV/EVGe8EFhFA4V8Efx2net1Qs2O126aqEXmN6koJcOWmI0NB/gT
hC+8xCxhDaRllA1rGkx2f2XW6vdNyr/tWjS3yEO2IGuYl8M3Pe3UMyGpYumUuQca
gBOQjck2KPABwwME/iWZrqj1rNaHXzHqD+2WC/yb/gIO75YZPOa3g+ouIHhNC5hM
JQIDAQAB
-----END PUBLIC KEY-----
";

const EC_KEY: &str = "\
-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEF+oSDnnoksjkIQfc/OLBSpp09b8A
Zfp8ZUuNf7ihq8NKxqyS5Axw0dRMovOhAoHsxQiFTGyyVw71iNsfSTx4yw==
-----END PUBLIC KEY-----
";

/// Both are tokens of ann, valid from second 1,000 until second 2,000.
const RSA_TOKEN: &str = "\
    eyJhbGciOiJSUzI1NiIsImtpZCI6Im9uZSJ9.eyJzdWIiOiJhbm4iLCJuYmYiOjEwMDAsImV4cCI6MjAwMH0.mg_Av\
    DFJYzH1nhbL4vsuCneQvJThNtRM2mtyZzb3QTjDZL8uMpxObk5IafJ-ACuV2P4ho_2tbUGhljOSIiO7LBk8F4-6nvo\
    9_M1cH6E42lOb81mop_ntsMTcpC4ZhXaZuRVOmcO4kwd_qgO4X6-2PM_UVnsFBKPjzrOmlrdl4b_pCPTAksouFyted\
    rjBW3VJlHU6JagCjspQnUuGMKcZuGZ6ipU9bFud8V3GxvyobVoSMLN_919OW6oYnq7rkOU2iSEJZI_x7ygepY1lnx9\
    ZDbGBRySQbMMsWW5ec7Ki8N6niZzzvFu-lVtHASnstTNo5-maYGnUQsSN73prr2zjrA";
const EC_TOKEN: &str = "\
    eyJhbGciOiJFUzI1NiIsImtpZCI6Im9uZSJ9.eyJzdWIiOiJhbm4iLCJuYmYiOjEwMDAsImV4cCI6MjAwMH0.HX8l2\
    s-bNBUXGMm_dPqM_bf4ks7qepmQ1ujMOGxgRjYihxPchi8B3QxKX5J_ny0qL7g8n2dwkxL4ymWm_3CYFg";

fn verify(token: &str, keys: &str, wall_ms: u64) -> Result<Option<Verified>, String> {
    let keys = read_keys(keys).expect("they are usable");
    Jwt::decode(token.as_bytes()).expect("a JWT").verify(&keys, wall_ms)
}

#[test]
fn a_token_is_valid_with_its_own_key_and_within_its_time() {
    let ann = Ok(Some(Verified { subject: "ann".into(), expires_ms: 2_000_000 }));
    let both = format!("\u{feff}{RSA_KEY}{EC_KEY}").trim_end().replace('\n', "\r\n");

    for (token, own, other) in [(RSA_TOKEN, RSA_KEY, EC_KEY), (EC_TOKEN, EC_KEY, RSA_KEY)] {
        assert_eq!(verify(token, own, 940_000), ann);
        assert_eq!(verify(token, &both, 1_999_999), ann);
        assert_eq!(verify(token, other, 1_500_000), Ok(None));
        assert!(verify(token, own, 939_999).is_err_and(|why| why.contains("not valid yet")));
        assert!(verify(token, own, 2_000_000).is_err_and(|why| why.contains("expired")));

        let mut parts: Vec<_> = token.split('.').collect();
        let claims = URL_SAFE_NO_PAD.encode(r#"{"sub":"bob","exp":2000}"#);
        parts[1] = &claims;
        assert_eq!(verify(&parts.join("."), own, 1_500_000), Ok(None));
    }
}

#[test]
fn other_algorithms_are_refused_whatever_the_keys_are() {
    let (_, rest) = RSA_TOKEN.split_once('.').expect("a JWT");
    for header in [
        json!({"alg": "none"}),
        json!({"alg": "HS256"}),
        json!({"alg": "RS256", "crit": ["b64"]}),
        json!([]),
    ] {
        let token = format!("{}.{rest}", URL_SAFE_NO_PAD.encode(header.to_string()));
        let refused = verify(&token, RSA_KEY, 1_500_000);
        assert!(refused.is_err_and(|why| why.contains("must be signed with")), "{header}");
    }
}

#[test]
fn only_complete_public_keys_for_signatures_are_kept() {
    assert!(read_keys(&EC_KEY.repeat(KEYS_MAX)).is_ok());
    assert!(read_keys(&EC_KEY.repeat(KEYS_MAX + 1)).is_err_and(|why| why.contains("1 to 32")));

    let key = json!({"kty": "OKP", "crv": "Ed25519", "x": "AA"});
    let private = json!({"kty": "OKP", "crv": "Ed25519", "x": "AA", "d": "AA"});
    assert_eq!(read_keys(&private.to_string()), Ok(json!({"keys": [key]}).to_string()));
    for unusable in [
        "",
        "[1]",
        r#"{"kty": "oct", "k": "AA"}"#,
        r#"{"kty": "RSA", "n": "AA"}"#,
        r#"{"kty": "RSA", "n": "AA", "e": "AA", "use": "enc"}"#,
    ] {
        assert!(read_keys(unusable).is_err_and(|why| why.contains("0 usable keys")), "{unusable}");
    }
}
