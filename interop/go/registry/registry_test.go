// Package registry tests franz-go's Schema Registry client. `interop/run registry` runs it and sets REGISTRY and VLTAVA.
package registry

import (
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"vltava/interop/check"
)

func client(t *testing.T) *sr.Client {
	// The default timeout of five seconds is too short for a write on a busy machine.
	registry, err := sr.NewClient(sr.URLs(os.Getenv("REGISTRY")), sr.HTTPClient(&http.Client{Timeout: check.Patience}))
	check.OK(t, err)
	return registry
}

func vltava(t *testing.T, input string, arguments ...string) string {
	t.Helper()
	command := exec.Command(os.Getenv("VLTAVA"), append(arguments, "-b", check.Bootstrap(t))...)
	command.Env = append(os.Environ(), "VLTAVA_SCHEMA_REGISTRY_URL="+os.Getenv("REGISTRY"))
	command.Stdin, command.Stderr = strings.NewReader(input), os.Stderr
	output, err := command.Output()
	check.OK(t, err)
	return string(output)
}

func same(t *testing.T, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %#v, want %#v", got, want)
	}
}

// The package sr frames payloads and does not encode them, so each case has the bytes of {"id":7}.
func TestRecordsRoundTrip(t *testing.T) {
	for _, one := range []struct {
		schema  sr.Schema
		index   []int
		payload string
	}{
		{sr.Schema{Schema: `{"type":"record","name":"R","fields":[{"name":"id","type":"long"}]}`}, nil, "\x0e"},
		{sr.Schema{Type: sr.TypeJSON, Schema: `{"type":"object"}`}, nil, `{"id":7}`},
		{sr.Schema{Type: sr.TypeProtobuf, Schema: `syntax = "proto3"; message A {} message B { message C { int64 id = 1; } }`}, []int{1, 0}, "\x08\x07"},
	} {
		topic := check.Fresh("registry")
		vltava(t, "", "topics", "create", topic)
		created, err := client(t).CreateSchema(t.Context(), topic+"-value", one.schema)
		check.OK(t, err)
		var serde sr.Serde
		serde.Register(created.ID, "", sr.Index(one.index...),
			sr.EncodeFn(func(value any) ([]byte, error) { return []byte(value.(string)), nil }),
			sr.DecodeFn(func(payload []byte, into any) error { *into.(*string) = string(payload); return nil }))

		kafka, err := kgo.NewClient(kgo.SeedBrokers(check.Bootstrap(t)), kgo.ConsumeTopics(topic))
		check.OK(t, err)
		defer kafka.Close()
		check.OK(t, kafka.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: serde.MustEncode(one.payload)}).FirstErr())
		vltava(t, `{"id": 7}`, "produce", topic, "--subject", topic+"-value", "--message", "B.C")
		same(t, vltava(t, "", "consume", topic), "{\"id\":7}\n{\"id\":7}\n")
		for count := 0; count < 2; {
			fetches := kafka.PollFetches(t.Context())
			check.OK(t, fetches.Err())
			for _, record := range fetches.Records() {
				var payload string
				check.OK(t, serde.Decode(record.Value, &payload))
				same(t, payload, one.payload)
				count++
			}
		}
	}
}

func TestSubjectsAreAdministered(t *testing.T) {
	registry, ctx, base, user := client(t), t.Context(), check.Fresh("base"), check.Fresh("user")
	first, err := registry.CreateSchema(ctx, base, sr.Schema{Schema: `{"type":"enum","name":"E","symbols":["A"]}`})
	check.OK(t, err)
	schema := sr.Schema{Schema: `["null","E"]`, References: []sr.SchemaReference{{Name: "E", Subject: base, Version: 1}}}
	second, err := registry.CreateSchema(ctx, user, schema)
	check.OK(t, err)
	found, err := registry.LookupSchema(ctx, user, schema)
	check.OK(t, err)
	same(t, found.ID, second.ID)
	users, err := registry.SchemaReferences(ctx, base, 1)
	check.OK(t, err)
	same(t, users[0].Subject, user)
	var listed sr.SubjectSchema
	check.OK(t, json.Unmarshal([]byte(vltava(t, "", "schemas", "get", user, "--json")), &listed))
	same(t, listed.References, schema.References)

	verdict, err := registry.CheckCompatibility(sr.WithParams(ctx, sr.Verbose), base, -1, sr.Schema{Schema: `"int"`})
	check.OK(t, err)
	same(t, !verdict.Is && len(verdict.Messages) > 0, true)
	check.OK(t, registry.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatFull}, base)[0].Err)
	same(t, registry.Compatibility(ctx, base)[0].Level, sr.CompatFull)
	check.OK(t, registry.SetMode(ctx, sr.ModeReadOnly, user)[0].Err)
	same(t, registry.Mode(ctx, user)[0].Mode, sr.ModeReadOnly)
	check.OK(t, registry.ResetMode(ctx, user)[0].Err)

	_, err = registry.DeleteSubject(ctx, base, sr.SoftDelete)
	same(t, err != nil, true)
	for _, subject := range []string{user, base} {
		versions, err := registry.DeleteSubject(ctx, subject, sr.SoftDelete)
		check.OK(t, err)
		same(t, versions, []int{1})
	}
	_, err = registry.SchemaByID(ctx, first.ID)
	check.OK(t, err)
}
