"""MongoDB's field encryption, with a fetched and a delegated master key."""

from harness import TOOLS, agent, run_recipe, server, shell
from pymongo.encryption import Algorithm, ClientEncryption

shell("mkdir mongo")
mongod = [TOOLS / "mongodb/bin/mongod", "--dbpath=mongo", "--bind_ip=127.0.0.1", "--nounixsocket"]
with agent(), server(mongod, 27017):
    shell("cat client.pem client.key > client-bundle.pem")
    guide = run_recipe("MongoDB")
    mongo, encryption = guide["mongo"], guide["encryption"]
    delegated = encryption.create_data_key("kmip", master_key={"delegated": True})
    card = encryption.encrypt("5500 0000", Algorithm.AEAD_AES_256_CBC_HMAC_SHA_512_Random, delegated)
    mongo.shop.customers.insert_one({"card": card})

    shell("twinkeep dev kill-zone a")
    # A new client has no cached data keys.
    fresh = ClientEncryption(guide["providers"], "encryption.keys", mongo, mongo.codec_options, guide["tls"])
    assert [fresh.decrypt(row["card"]) for row in mongo.shop.customers.find()] == ["4111 1111", "5500 0000"]
