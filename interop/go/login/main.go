// Command login lets franz-go play the logins of a JSON file, one after the other: see interop/security/logins.py.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"vltava/interop/check"
)

const pause = 100 * time.Millisecond

// login says where to, as whom, and whom to believe.
type login struct {
	Name, Server, Protocol, Mechanism, User, Password, Token string
	Authority, Certificate, Key                              string
	Topic, Until                                             string
}

func main() {
	content, err := os.ReadFile(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	var logins []login
	if err := json.Unmarshal(content, &logins); err != nil {
		log.Fatal(err)
	}
	for _, it := range logins {
		it.say(outcome(it.play()))
	}
}

func (l login) say(word string) {
	fmt.Printf("%s\t%s\n", l.Name, word)
}

func (l login) play() error {
	options := []kgo.Opt{
		kgo.SeedBrokers(l.Server),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{l.Topic: {0: kgo.NewOffset().AtStart()}}),
		kgo.FetchMaxWait(500 * time.Millisecond),
	}
	if strings.HasSuffix(l.Protocol, "SSL") {
		config, err := l.tls()
		if err != nil {
			return err
		}
		options = append(options, kgo.DialTLSConfig(config))
	}
	if l.Mechanism != "" {
		options = append(options, kgo.SASL(l.sasl()))
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		return err
	}
	defer client.Close()
	if err := ping(client); err != nil {
		return err
	}
	if err := l.passOn(client); err != nil || l.Until == "" {
		return err
	}
	l.say("at work")
	for !exists(l.Until) {
		time.Sleep(pause)
		if err := l.passOn(client); err != nil {
			return err
		}
	}
	return l.passOn(client)
}

func (l login) tls() (*tls.Config, error) {
	authority, err := os.ReadFile(l.Authority)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(authority)
	if l.Certificate != "" {
		pair, err := tls.LoadX509KeyPair(l.Certificate, l.Key)
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

func (l login) sasl() sasl.Mechanism {
	switch l.Mechanism {
	case "PLAIN":
		return plain.Auth{User: l.User, Pass: l.Password}.AsMechanism()
	case "SCRAM-SHA-256":
		return scram.Auth{User: l.User, Pass: l.Password}.AsSha256Mechanism()
	case "SCRAM-SHA-512":
		return scram.Auth{User: l.User, Pass: l.Password}.AsSha512Mechanism()
	default:
		return oauth.Auth{Token: l.Token}.AsMechanism()
	}
}

// ping says why the client is refused; producing and consuming would try again and again.
func ping(client *kgo.Client) error {
	ctx, cancel := context.WithTimeout(context.Background(), check.Patience)
	defer cancel()
	for {
		err := client.Ping(ctx)
		// A connection that is closed may take the reason with it: the next attempt tells.
		if closed := (*os.SyscallError)(nil); !errors.As(err, &closed) {
			return err
		}
		time.Sleep(pause)
	}
}

// passOn writes a record, and reads until it comes back.
func (l login) passOn(client *kgo.Client) error {
	ctx, cancel := context.WithTimeout(context.Background(), check.Patience)
	defer cancel()
	written, err := client.ProduceSync(ctx, &kgo.Record{Topic: l.Topic, Value: []byte("a record")}).First()
	if err != nil {
		return err
	}
	for {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for _, record := range fetches.Records() {
			if record.Offset == written.Offset {
				return nil
			}
		}
	}
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

func outcome(err error) string {
	var unbelieved *tls.CertificateVerificationError
	var failed *net.OpError
	switch {
	case err == nil:
		return "ok"
	// A token that is refused is answered with the reason, and no code.
	case errors.Is(err, kerr.SaslAuthenticationFailed), strings.Contains(err.Error(), "unexpected data in oauth response"):
		return "authentication"
	// A remote error is an alert of TLS.
	case errors.As(err, &unbelieved), errors.As(err, &failed) && failed.Op == "remote error":
		return "tls"
	default:
		return strings.ReplaceAll(err.Error(), "\n", " ")
	}
}
