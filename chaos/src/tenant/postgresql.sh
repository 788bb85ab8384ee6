# Starts PostgreSQL from $prefix on $host:$port, with its files in $data, and admits only the addresses in $peers.
# Prints the server's certificate. See database.rs.
export PATH=$prefix/bin:$PATH LD_LIBRARY_PATH=$prefix/lib
log=$PWD/logs/postgresql.log
# The server refuses to run as root.
as_nobody() { setpriv --reuid=65534 --regid=65534 --clear-groups "$@"; }

install -d -m 0700 -o 65534 -g 65534 "$data"
cd "$data"
as_nobody initdb -D . -U postgres -E UTF8 --no-locale --no-sync >&2
as_nobody openssl req -config /dev/null -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
    -keyout server.key -out server.crt -subj "/CN=$host" \
    -addext "subjectAltName=IP:$host" -addext basicConstraints=CA:FALSE
echo 'local all postgres trust' >pg_hba.conf
for peer in $peers; do
    echo "hostssl all all $peer/32 scram-sha-256" >>pg_hba.conf
done
as_nobody pg_ctl start -D . -o "-h $host -p $port -k $data --ssl=on --fsync=off --jit=off --shared_buffers=16MB" >>"$log" 2>&1 ||
    { tail "$log" >&2; exit 1; }
psql -Xq -h "$data" -p "$port" -U postgres -v ON_ERROR_STOP=1 >&2 <<END
CREATE ROLE $admin LOGIN CREATEROLE PASSWORD '$password';
CREATE ROLE $account LOGIN PASSWORD '$password' ADMIN $admin;
END
cat server.crt
