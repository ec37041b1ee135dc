# shellcheck shell=bash
# The exercises that people learn Dockerfiles with, through Docker's classic builder. The interpreter is Debian's Perl.
export DOCKER_BUILDKIT=0
umask 022
build() { docker build -q -t "$1" "${2:--}" >/dev/null; }

modules=$(echo /usr/lib/*/perl-base)
mkdir -p perl/root
# shellcheck disable=SC2046 # ldd lists several files.
cp -RL --parents /usr/bin/perl "$modules" $(ldd /usr/bin/perl | grep -o '[[:space:]]/[^ ]*') perl/root
printf 'FROM busybox\nCOPY root /\nCMD ["perl", "-v"]\n' >perl/Dockerfile
build perl perl
prints '*This is perl 5*' docker run --rm perl

# An interpreter with a web application.
mkdir web
cat >web/app.pl <<'END'
use IO::Socket::INET;
my $server = IO::Socket::INET->new(LocalPort => 5000, Listen => 5, ReuseAddr => 1) or die $!;
while (my $client = $server->accept) {
    while (<$client>) { last if /^\r$/ }
    open my $page, '<', 'index.html' or die $!;
    print $client "HTTP/1.0 200 OK\r\n\r\n", <$page>;
}
END
echo 'Hello' >web/index.html
cat >web/Dockerfile <<'END'
FROM perl
WORKDIR /usr/src/app
COPY app.pl .
COPY index.html .
EXPOSE 5000
CMD ["perl", "app.pl"]
END
answers() {
    docker run -d -P --name server "$1" >/dev/null
    soon prints "$2" curl -sf "http://$(docker port server 5000 | head -1)"
    docker rm -f server >/dev/null
}
build web web
answers web Hello
echo 'Hello again' >web/index.html
prints '*COPY app.pl .*Using cache*COPY index.html .*Successfully tagged web:latest' docker build -t web web
answers web 'Hello again'

# An application server from two archives: a runtime and the server itself.
mkdir -p server/context server/server-9/{bin,webapps} server/perl-5/bin
cp /usr/bin/perl server/perl-5/bin
cp -RL "$modules" server/perl-5/lib
cp web/app.pl server/server-9/bin
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
printf '#!/bin/sh\ncd "$SERVER_HOME/webapps" && exec perl ../bin/app.pl\n' >server/server-9/bin/startup.sh
chmod +x server/server-9/bin/startup.sh
(cd server || exit; tar -I 'gzip -1' -cf context/perl-5.tar.gz perl-5; tar cJf context/server-9.tar.xz server-9)
echo Deployed >server/context/index.html
cat >server/context/Dockerfile <<'END'
FROM perl
MAINTAINER somebody <somebody@example.com>
RUN rm -r /usr/bin/perl /usr/lib/*/perl-base
ADD perl-5.tar.gz /usr/local/
ADD server-9.tar.xz /usr/local/
ENV PERL_HOME /usr/local/perl-5
ENV SERVER_HOME=/usr/local/server-9 PERL5LIB=$PERL_HOME/lib
ENV PATH $PATH:$PERL_HOME/bin:$SERVER_HOME/bin
COPY index.html $SERVER_HOME/webapps/
EXPOSE 5000
CMD startup.sh
END
build server server/context
answers server Deployed
prints /usr/local/perl-5/bin/perl docker run --rm server sh -c 'command -v perl'

# CMD against ENTRYPOINT, exec against shell form.
starts() {
    printf '%s\n' 'FROM busybox' 'ENV WHO=you' "$1" "$2" | build starts
    prints "$3" docker run --rm starts
    prints "$4" docker run --rm starts echo given
}
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
starts '' 'CMD ["echo", "$WHO"]' '$WHO' given
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
starts 'CMD echo overridden' 'CMD echo $WHO' you given
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
starts 'ENTRYPOINT echo $WHO' 'CMD ["ignored"]' you you
starts 'ENTRYPOINT ["echo", "to"]' 'CMD echo' 'to /bin/sh -c echo' 'to echo given'
starts 'ENTRYPOINT ["echo", "to"]' 'CMD ["all"]' 'to all' 'to echo given'
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
prints you docker run --rm --entrypoint sh starts -c 'echo $WHO'
printf 'FROM starts\nENTRYPOINT ["echo", "alone"]\n' | build heir
prints alone docker run --rm heir

# A volume in an image.
printf 'FROM busybox\nRUN mkdir /data && echo seed >/data/file\nVOLUME ["/data"]\n' | build data
docker run --name owner data sh -c 'echo more >>/data/file'
prints $'seed\nmore' docker run --rm --volumes-from owner busybox cat /data/file
prints seed docker run --rm data cat /data/file
docker rm -v owner >/dev/null

# ONBUILD runs in the child, and no further.
printf 'FROM perl\nWORKDIR /app\nONBUILD COPY . .\nONBUILD RUN perl -c app.pl && echo checked >>/log\n' | build framework
prints '' docker run --rm framework ls
printf 'FROM framework\nEXPOSE 5000\nCMD ["perl", "app.pl"]\n' >web/Dockerfile
build child web
answers child 'Hello again'
printf 'FROM child\nRUN echo grandchild >>/log\n' | build grandchild
prints $'checked\ngrandchild' docker run --rm grandchild cat /log
nothing_is_left
