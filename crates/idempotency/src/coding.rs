//! Content codings. A response is stored as its handler made it, perhaps compressed for the first
//! request. A retry that does not accept this coding gets it decoded.

use std::io::{self, Read};

use bytes::Bytes;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING};
use http::{HeaderMap, Response};

/// Most bytes of a decoded body.
const DECODED_BYTES: u64 = 32 << 20;
/// Header fields that are true only of the encoded bytes.
const OF_THE_CODING: [&str; 5] =
    ["content-encoding", "content-digest", "repr-digest", "digest", "content-md5"];

/// A compression that client and server negotiate. Other codings are part of the handler's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Coding {
    Gzip,
    Deflate,
    Brotli,
    Zstd,
}

impl Coding {
    /// The coding of a response, if a request with these header fields does not accept it.
    pub(crate) fn unaccepted(response: &Response<Bytes>, request: &HeaderMap) -> Option<Self> {
        let mut fields = response.headers().get_all(CONTENT_ENCODING).into_iter();
        let field = fields.next().filter(|_| fields.next().is_none())?;
        let coding = Self::named(field.to_str().ok()?)?;
        (!response.body().is_empty() && !coding.is_accepted(request)).then_some(coding)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Gzip => "gzip",
            Self::Deflate => "deflate",
            Self::Brotli => "br",
            Self::Zstd => "zstd",
        }
    }

    fn named(name: &str) -> Option<Self> {
        match name.trim().to_ascii_lowercase().as_str() {
            "gzip" | "x-gzip" => Some(Self::Gzip),
            "deflate" => Some(Self::Deflate),
            "br" => Some(Self::Brotli),
            "zstd" => Some(Self::Zstd),
            _ => None,
        }
    }

    /// RFC 9110 section 12.5.3, except that a request without the field accepts no compression:
    /// such clients do not decode.
    fn is_accepted(self, request: &HeaderMap) -> bool {
        let fields = request.get_all(ACCEPT_ENCODING).into_iter();
        let mut any = false;
        for item in fields.filter_map(|field| field.to_str().ok()).flat_map(|list| list.split(','))
        {
            let (name, weight) = item.split_once(';').unwrap_or((item, "q=1"));
            let weight = weight.split_once('=').and_then(|(_, q)| q.trim().parse::<f32>().ok());
            let accepts = weight.is_some_and(|weight| weight > 0.0);
            if Self::named(name) == Some(self) {
                return accepts;
            }
            any |= accepts && name.trim() == "*";
        }
        any
    }

    /// The response without this coding.
    pub(crate) fn decode(self, response: Response<Bytes>) -> io::Result<Response<Bytes>> {
        let (mut head, encoded) = response.into_parts();
        let encoded = &encoded[..];
        let decoder: Box<dyn Read> = match self {
            Self::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(encoded)),
            Self::Deflate => Box::new(flate2::bufread::ZlibDecoder::new(encoded)),
            Self::Brotli => Box::new(brotli_decompressor::Decompressor::new(encoded, 4096)),
            Self::Zstd => Box::new(zstd::Decoder::with_buffer(encoded)?),
        };
        let mut body = Vec::new();
        if decoder.take(DECODED_BYTES + 1).read_to_end(&mut body)? as u64 > DECODED_BYTES {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        for name in OF_THE_CODING {
            head.headers.remove(name);
        }
        Ok(Response::from_parts(head, body.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(coding: Coding, body: &[u8]) -> io::Result<Bytes> {
        coding.decode(Response::new(Bytes::copy_from_slice(body))).map(Response::into_body)
    }

    #[test]
    fn a_body_is_decoded_whole_or_not_at_all() {
        let bodies = [
            (
                Coding::Gzip,
                &b"\x1f\x8b\x08\0\0\0\0\0\x02\x03+H\xccL\x01\0\x38\xab\x8e\xfd\x04\0\0\0"[..],
            ),
            (Coding::Deflate, b"\x78\x9c\x2b\x48\xcc\x4c\x01\x00\x04\x1d\x01\x9f"),
            (Coding::Brotli, b"\x8b\x01\x80paid\x03"),
            (Coding::Zstd, &zstd::encode_all(&b"paid"[..], 1).unwrap()),
        ];
        for (coding, body) in bodies {
            assert_eq!(decoded(coding, body).unwrap(), "paid");
            for length in 1..body.len() {
                assert!(decoded(coding, &body[..length]).is_err(), "{coding:?}, {length} bytes");
            }
        }
    }

    #[test]
    fn a_decoded_body_has_a_limit() {
        let zeros = |length| zstd::encode_all(io::repeat(0).take(length), 1).unwrap();
        assert!(decoded(Coding::Zstd, &zeros(DECODED_BYTES)).is_ok());
        assert!(decoded(Coding::Zstd, &zeros(DECODED_BYTES + 1)).is_err());
    }
}
