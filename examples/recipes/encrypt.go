// Encrypts through the local agent, which fails over between zones, and prints the ciphertext in base64.
//
// usage: TWINKEEP_TOKEN_FILE=FILE go run encrypt.go KEY TEXT
package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"
	"time"
)

// No proxy: the token is only for the agent.
var client = &http.Client{Timeout: 15 * time.Second, Transport: &http.Transport{}}

func call(method string, request, response any) error {
	token, err := os.ReadFile(os.Getenv("TWINKEEP_TOKEN_FILE"))
	if err != nil {
		return fmt.Errorf("cannot read TWINKEEP_TOKEN_FILE: %w", err)
	}
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	agent := cmp.Or(os.Getenv("AGENT_URL"), "http://127.0.0.1:7110")
	post, err := http.NewRequest("POST", agent+"/v1/"+method, bytes.NewReader(body))
	if err != nil {
		return err
	}
	post.Header.Set("Content-Type", "application/json")
	post.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	reply, err := client.Do(post)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	if reply.StatusCode != http.StatusOK {
		var failure struct{ Reason, Message string }
		_ = json.NewDecoder(reply.Body).Decode(&failure)
		return fmt.Errorf("%s: %s [%s]", reply.Status, failure.Message, failure.Reason)
	}
	return json.NewDecoder(reply.Body).Decode(response)
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: encrypt KEY TEXT")
	}
	// encoding/json writes []byte as base64, as the API expects.
	request := map[string]any{"keyId": os.Args[1], "plaintext": []byte(os.Args[2])}
	var response struct{ Ciphertext string }
	if err := call("Encrypt", request, &response); err != nil {
		log.Fatal(err)
	}
	fmt.Println(response.Ciphertext)
}
