//! A long-running application that signs in with an AppRole. The client keeps its token valid.
//!
//! Usage: `login ENDPOINT CA_FILE ROLE_ID SECRET_ID_FILE`. Encrypts each line of standard input
//! with `alias/first`, and prints it after decrypting it again.

use std::env;

use anyhow::bail;
use tokio::io::{AsyncBufReadExt as _, BufReader, stdin};
use twinkeep_client::{Client, Login, v1};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let Ok([endpoint, ca_file, role_id, secret_id_file]) = <[String; 4]>::try_from(arguments)
    else {
        bail!("usage: login ENDPOINT CA_FILE ROLE_ID SECRET_ID_FILE");
    };
    let login = Login::default().role_id(role_id).secret_id_file(secret_id_file);
    let client = Client::builder().endpoint(endpoint).root_file(ca_file).login(login).build()?;

    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let (key_id, plaintext) = ("alias/first".to_owned(), line.into());
        let request = v1::EncryptRequest { key_id, plaintext, ..Default::default() };
        let ciphertext = client.encrypt(request).await?.ciphertext;
        let request = v1::DecryptRequest { ciphertext, ..Default::default() };
        println!("{}", String::from_utf8_lossy(&client.decrypt(request).await?.plaintext));
    }
    Ok(())
}
