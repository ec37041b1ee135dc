# shellcheck shell=bash
# Every form of `cp` leaves the same files as with Docker's client, or fails as it does.
mkdir -p from/dir/sub; echo a >from/file; echo b >from/dir/sub/b; chmod 750 from/dir/sub
ln from/dir/sub/b from/dir/hard; ln -s file from/link; ln -s dir from/way
docker run -d --name box -v "$PWD:/here" busybox sleep 1000
for client in docker shoal; do
    count=0
    for form in 'file new' 'file file' 'file dir' 'file new/' 'dir new' 'dir dir' 'dir/. dir' 'dir/. new' 'dir/ new/' \
        'dir file' 'link new' 'link dir -L' 'way dir -L' 'absent new' 'file absent/new'; do
        read -r from to flag <<<"$form"
        place=$client/$((++count))
        mkdir -p "$place"/{in,out}/dir
        touch "$place"/{in,out}/file
        $client cp ${flag:+"$flag"} "box:/here/from/$from" "$place/out/$to" || touch "$place/out/failed"
        $client cp ${flag:+"$flag"} "from/$from" "box:/here/$place/in/$to" || touch "$place/in/failed"
    done
    find $client -printf '%P %M %n %s %l\n' | sort >$client.files
done
diff docker.files shoal.files
prints b cat shoal/7/out/dir/sub/b
shoal cp box:/here/from/file - | shoal cp - box:/tmp
shoal cp box:tmp/file .
prints a cat file

# Large holes travel as sparse entries.
echo data | dd of=holes bs=1M seek=70 status=none
truncate -s 80M holes
shoal cp holes box:/tmp
shoal cp box:/tmp/holes back
cmp holes back

# A link that one copy has left does not lead the next one.
shoal cp box:/here/from/link planted
refused 'symbolic link' shoal cp box:/etc/passwd planted
