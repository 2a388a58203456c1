//! Tests of the client against a server that sends prepared responses.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::thread;

use super::{PayloadSigning, S3Client, S3Endpoint, S3Error};

/// Calls `run` with a client whose server accepts one connection, sends `responses` in turn and closes it.
fn with_responses<T>(responses: &[&str], run: impl FnOnce(&mut S3Client) -> T) -> T {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let [region, access_key_id, secret] = ["region", "id", "secret"].map(str::to_owned);
    let endpoint = S3Endpoint { address: listener.local_addr().unwrap(), region, access_key_id, secret };
    thread::scope(|scope| {
        scope.spawn(move || {
            let (stream, _) = listener.accept().unwrap();
            let mut lines = BufReader::new(&stream).lines();
            for response in responses {
                lines.find(|line| line.as_ref().unwrap().is_empty()).unwrap().unwrap();
                (&stream).write_all(response.as_bytes()).unwrap();
            }
        });
        run(&mut S3Client::new(endpoint, PayloadSigning::Signed))
    })
}

fn get(client: &mut S3Client) -> Result<Vec<u8>, S3Error> {
    let mut bytes = Vec::new();
    client.get("bucket/key", &mut |piece| bytes.extend_from_slice(piece)).map(|()| bytes)
}

#[test]
fn one_connection_carries_responses_of_every_framing() {
    let responses = [
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n1\r\nc\r\n0\r\n\r\n",
        "HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\n",
        "HTTP/1.1 204 No Content\r\n\r\n",
        "HTTP/1.1 404 Not Found\r\ncontent-length: 37\r\n\r\n<Error><Code>NoSuchKey</Code></Error>",
        "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nde",
    ];
    with_responses(&responses, |client| {
        assert_eq!(get(client).unwrap(), b"abc");
        assert_eq!(client.head("bucket/key").unwrap(), 7);
        client.delete("bucket/key").unwrap();
        assert!(matches!(get(client), Err(S3Error::Status { status: 404, code, .. }) if code == "NoSuchKey"));
        assert_eq!(get(client).unwrap(), b"de");
    });
}

#[test]
fn truncated_response_is_a_broken_connection() {
    for response in ["", "HTTP/1.1 200 OK\r\ncontent-le", "HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nab"] {
        assert!(matches!(with_responses(&[response], get), Err(S3Error::Broken(_))), "{response}");
    }
}

#[test]
fn error_document_with_status_200_is_a_server_error() {
    let response = "HTTP/1.1 200 OK\r\ncontent-length: 36\r\n\r\n<Error><Code>SlowDown</Code></Error>";
    let result = with_responses(&[response], |client| client.copy("bucket/a", "bucket/b"));
    assert!(matches!(result, Err(S3Error::Status { status: 503, .. })), "{result:?}");
}

#[test]
fn range_must_begin_where_requested() {
    let response = "HTTP/1.1 206 Partial Content\r\ncontent-range: bytes 3-4/5\r\ncontent-length: 2\r\n\r\nde";
    let part = with_responses(&[response], |client| client.get_range("bucket/key", &(3..9))).unwrap();
    assert_eq!((part.object_length, &part.bytes[..]), (5, &b"de"[..]));
    let shifted = with_responses(&[response], |client| client.get_range("bucket/key", &(2..4)));
    assert!(matches!(shifted, Err(S3Error::InvalidResponse(_))), "{shifted:?}");
}
