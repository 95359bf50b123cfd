//! Tests of the HTTP client. The server is played by the test.

use bytes::Bytes;
use hyper::Method;
use tenure_seed as _;
use tenure_transport::Socket;
use tenure_transport::http::Connection;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, duplex, split};

#[tokio::test]
async fn a_request_waits_for_the_end_of_the_previous_response() {
    let (near, far) = duplex(4096);
    let (read, write) = split(near);
    let mut connection = Connection::over(Socket::new(read, write), "node", None).await.unwrap();
    let (read, mut server) = split(far);
    let mut lines = BufReader::new(read).lines();
    let mut receive = async || while !lines.next_line().await.unwrap().unwrap().is_empty() {};

    let (first, ()) = tokio::join!(connection.send(Method::GET, "/", &[], Bytes::new()), async {
        receive().await;
        server.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n").await.unwrap();
    });
    let second = async { connection.send(Method::GET, "/", &[], Bytes::new()).await.unwrap() };
    let (second, ()) = tokio::join!(biased; second, async {
        server.write_all(b"ok").await.unwrap();
        assert_eq!(first.unwrap().into_body().whole(2).await.unwrap(), "ok");
        receive().await;
        server.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
    });
    assert_eq!(second.status(), 204);
}
