#!/bin/sh
# Build one of the published libraries of docs/explanation/findings.md, and hunt it. Start it at the top of the repository:
#     benchmarks/findings/hunt.sh NAME [options of `splitbrain hunt`]
set -eu

here=benchmarks/findings
build=build/findings
python="env PYTHONPATH=$PWD/$build/python python3"
operations=read,write
name=${1:-}

install_python_libraries() {
    [ -d $build/python ] || python3 -m pip install --quiet --no-deps --target $build/python -r $here/requirements.txt
}

case $name in
hashicorp)
    shift
    server="$PWD/$build/raftstore serve --data {data} {node} {peers}"
    operations=read,write,cas,txn
    ;;
seaweedfs)
    shift
    go build -C $here/seaweedfs -o "$PWD/$build/seaweedfs" .
    server="$PWD/$build/seaweedfs {node} {peers} {data}"
    operations=read,write,txn
    ;;
oxidedb)
    shift
    install_python_libraries
    server="$python $PWD/$here/oxidedb_server.py {node} {peers} {data}"
    ;;
pyraft)
    shift
    install_python_libraries
    server="$python $PWD/$here/pyraft_server.py {node} {peers} {data}"
    set -- --nemesis partition,pause --check linearizability "$@"
    ;;
pysyncobj)
    shift
    install_python_libraries
    server="$python $PWD/benchmarks/bugs/syncobj/server.py {node} {peers} {data} {choose:30,5000} {choose:0.3,5}"
    set -- --nemesis partition,kill,pause "$@"
    ;;
*)
    echo "Name one of: hashicorp, seaweedfs, oxidedb, pyraft, pysyncobj." >&2
    exit 254
    ;;
esac

# The benchmark's store, on the newest hashicorp/raft, is also the client of all the others.
go build -C benchmarks/bugs/raftstore -modfile "$PWD/$here/hashicorp.mod" -o "$PWD/$build/raftstore" .
exec splitbrain hunt --server "$server" --client "$PWD/$build/raftstore client --operations $operations" --store "store/findings/$name" "$@"
