//! A program that is written against the earlier names.

#![allow(deprecated, reason = "this is what is tested")]

use std::time::Duration;

use tenure_api::greeting::{self, Hello, Role};
use tenure_client::wire::{self, Broken, Frames, TooLarge};
use tenure_client::{
    Acquisition, Client, Conclusion, Connecting, Connection, DialTimeouts, Extension, Name, Net,
    Purgation, ReadHalf, Socket, Tcp, Withdrawal, WriteHalf, new_acquire,
};

use crate::node::{PlayedNode, acquired};

#[derive(Debug)]
struct Own;

impl Net for Own {
    fn connect<'a>(&'a self, address: &'a str) -> Connecting<'a> {
        Box::pin(async move {
            let Socket { read, write } = Tcp.connect(address).await?;
            let (read, write): (ReadHalf, WriteHalf) = (read, write);
            Ok(Socket { read, write })
        })
    }
}

#[tokio::test]
async fn a_program_with_the_earlier_names_works() {
    use Acquisition::Acquired;

    let mut node = PlayedNode::start().await;
    for net in [&Own as &dyn Net, &Tcp] {
        let hello = Hello::new(None, Role::Client);
        let dialled = Connection::dial(net, &node.address, hello, DialTimeouts::default()).await;
        assert_eq!(dialled.unwrap().address(), node.address);
    }

    let client = Client::builder().endpoints([node.address.clone()]).build().unwrap();
    let acquire = client.acquire(new_acquire(Name::new("mail", "1").unwrap()), Duration::ZERO);
    let play = async {
        let (request, line) = node.request().await;
        line.answer(&request, acquired(5));
    };
    let (answer, ()) = tokio::join!(acquire, play);
    assert!(matches!(answer.unwrap().0, Acquired { token, .. } if token.get() == 5));
    let _ = (Conclusion::TooLate, Extension::TooLate, Purgation::TooLate, Withdrawal::Released);

    let mut bytes = Vec::new();
    let pushed: Result<(), TooLarge> = wire::push(&mut bytes, &7_u8);
    pushed.unwrap();
    let frame: Result<_, Broken> = Frames::new(&bytes[..]).next().await;
    assert_eq!(wire::decode::<u8>(&frame.unwrap()).unwrap(), 7);

    let (hello, mut bytes) = (Hello::new(None, Role::Client), Vec::new());
    greeting::push(&mut bytes, &hello);
    assert_eq!(Frames::new(&bytes[..]).greeting::<Hello>().await.unwrap(), hello);
}
