//! A bucket's client against a server that stalls, resets, throttles and refuses checksums.

use std::sync::atomic::AtomicUsize;

use futures::StreamExt as _;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

use super::*;
use crate::{Bucket, BucketSettings};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    StallsInHead,
    StallsInBody,
    Resets,
    Throttles,
    RefusesChecksums,
}

/// Reads a request, and returns its head.
async fn read_request(stream: &mut BufReader<TcpStream>) -> String {
    let mut head = String::new();
    while stream.read_line(&mut head).await.unwrap() > 2 {}
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream
        .read_exact(&mut vec![0; length.unwrap_or(0)])
        .await
        .unwrap();
    head
}

/// Answers one request. Every fault except the refusal of checksums affects only the first request.
async fn serve(stream: TcpStream, fault: Fault, is_first: bool) {
    let mut stream = BufReader::new(stream);
    let head = read_request(&mut stream).await;
    let (status, body) = match fault {
        Fault::StallsInHead if is_first => std::future::pending().await,
        Fault::StallsInBody if is_first => {
            stream
                .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 99\r\n\r\n<List")
                .await
                .unwrap();
            std::future::pending().await
        }
        Fault::Resets if is_first => return,
        Fault::Throttles if is_first => (503, "<Error><Code>SlowDown</Code></Error>"),
        _ if head.contains("partNumber") && head.contains(CHECKSUM_HEADERS[0]) => (501, ""),
        _ if head.contains("?uploads") => (200, "<Result><UploadId>1</UploadId></Result>"),
        _ => (200, "<Result><ETag>1</ETag></Result>"),
    };
    let length = body.len();
    let response = format!(
        "HTTP/1.1 {status} .\r\netag: 1\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    );
    stream.write_all(response.as_bytes()).await.unwrap();
}

async fn bucket_with(fault: Fault, silence_limit: Duration) -> (Bucket, AbortOnDropHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/bucket", listener.local_addr().unwrap());
    let server = tokio::spawn(async move {
        let count = AtomicUsize::new(0);
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(
                stream,
                fault,
                count.fetch_add(1, Ordering::Relaxed) == 0,
            ));
        }
    });
    let settings = BucketSettings {
        url: &url,
        region: "auto",
        access_key: ("id", "secret"),
    };
    let bucket = Bucket::with_transport(&settings, Transport::new(silence_limit)).unwrap();
    (bucket, AbortOnDropHandle::new(server))
}

#[tokio::test]
async fn a_request_is_repeated_after_silence_a_reset_or_throttling() {
    for fault in [Fault::StallsInHead, Fault::Resets, Fault::Throttles] {
        let (bucket, _server) = bucket_with(fault, Duration::from_secs(1)).await;
        assert_eq!(bucket.folders("a").await.unwrap(), [""; 0], "{fault:?}");
    }
}

#[tokio::test]
async fn a_silent_body_fails_only_its_own_request() {
    let (bucket, _server) = bucket_with(Fault::StallsInBody, Duration::from_secs(1)).await;
    let error = bucket.folders("a").await.unwrap_err().to_string();
    assert!(error.contains("silent"), "{error}");
    assert_eq!(bucket.folders("a").await.unwrap(), [""; 0]);
}

#[tokio::test]
async fn parts_are_sent_again_without_the_checksums_that_the_server_refuses() {
    let (bucket, _server) = bucket_with(Fault::RefusesChecksums, Duration::from_mins(1)).await;
    let layer = bytes::Bytes::from(vec![7; 9 << 20]);
    let open = || std::future::ready(Ok(futures::stream::iter([Ok(layer.clone())]).boxed()));
    Box::pin(bucket.write("layer", layer.len() as u64, open))
        .await
        .unwrap();
}
