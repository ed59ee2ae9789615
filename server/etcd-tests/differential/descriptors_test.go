package differential

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"quorate/etcd-tests/cluster"
)

const protoFolder = "../../../core/etcd/proto"

var etcdPackages = map[protoreflect.FullName]bool{
	"etcdserverpb": true, "mvccpb": true, "authpb": true, "v3lockpb": true, "v3electionpb": true,
}

// Every method of etcd must exist, with the same fields in all messages that it can reach.
func TestOurProtoFilesDescribeEtcdsServices(t *testing.T) {
	names, err := filepath.Glob(protoFolder + "/*.proto")
	cluster.Check(t, err)
	for at, name := range names {
		names[at] = filepath.Base(name)
	}
	sources := &protocompile.SourceResolver{ImportPaths: []string{protoFolder}}
	compiler := protocompile.Compiler{Resolver: protocompile.WithStandardImports(sources)}
	files, err := compiler.Compile(t.Context(), names...)
	cluster.Check(t, err)

	ours := facts{}
	for _, file := range files {
		ours.addServices(file)
	}
	theirs := facts{}
	for file := range protoregistry.GlobalFiles.RangeFiles {
		theirs.addServices(file)
	}

	if len(theirs) == 0 {
		t.Error("etcd's descriptors aren't linked")
	}
	for fact := range theirs {
		if !ours[fact] {
			t.Errorf("only in etcd: %s", fact)
		}
	}
	for fact := range ours {
		if !theirs[fact] {
			t.Errorf("only in Quorate: %s", fact)
		}
	}
}

// facts has a line for each method, message, field and value of an enum.
type facts map[string]bool

func (f facts) addServices(file protoreflect.FileDescriptor) {
	if !etcdPackages[file.Package()] {
		return
	}
	for service := range file.Services().Len() {
		methods := file.Services().Get(service).Methods()
		for at := range methods.Len() {
			method := methods.Get(at)
			f[fmt.Sprintln(method.FullName(), method.Input().FullName(), method.IsStreamingClient(),
				method.Output().FullName(), method.IsStreamingServer())] = true
			f.addMessage(method.Input())
			f.addMessage(method.Output())
		}
	}
}

func (f facts) addMessage(message protoreflect.MessageDescriptor) {
	if f[string(message.FullName())] {
		return
	}
	f[string(message.FullName())] = true

	for at := range message.Fields().Len() {
		field := message.Fields().Get(at)
		kind := field.Kind().String()
		if inner := field.Message(); inner != nil {
			kind = string(inner.FullName())
			f.addMessage(inner)
		}
		if enum := field.Enum(); enum != nil {
			for at := range enum.Values().Len() {
				value := enum.Values().Get(at)
				f[fmt.Sprintln(field.FullName(), value.Name(), value.Number())] = true
			}
		}
		f[fmt.Sprintln(field.FullName(), field.Number(), field.Cardinality(), kind, field.ContainingOneof() != nil)] = true
	}
}
