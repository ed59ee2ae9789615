// Command oracle is a genuine etcd, in the version that go.mod names. The tests compare Quorate's
// answers with its answers.
//
// Its only argument is a configuration file of etcd. It runs until it is killed.
package main

import (
	"log"
	"os"

	"go.etcd.io/etcd/server/v3/embed"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: oracle CONFIGURATION_FILE")
	}

	config, err := embed.ConfigFromFile(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	server, err := embed.StartEtcd(config)
	if err != nil {
		log.Fatal(err)
	}

	log.Fatal(<-server.Err())
}
