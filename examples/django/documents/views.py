from django.contrib.auth.decorators import login_required
from django.db import connection
from django.forms import ModelForm
from django.http import FileResponse, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render

from .models import Document


class DocumentForm(ModelForm):
    class Meta:
        model = Document
        fields = ["title", "file"]


@login_required
def index(request):
    form = DocumentForm(request.POST, request.FILES) if request.method == "POST" else DocumentForm()
    if form.is_valid():
        form.save()
        return redirect("index")
    return render(request, "documents/index.html", {"form": form, "documents": Document.objects.order_by("-pk")[:100]})


@login_required
def download(request, pk):
    # As an attachment, so that a browser never runs an uploaded HTML file as a page of this site.
    return FileResponse(get_object_or_404(Document, pk=pk).file.open(), as_attachment=True)


def health(request):
    """Fails if the database can't be reached, so a release with a wrong DATABASE_URL never receives requests."""
    with connection.cursor() as cursor:
        cursor.execute("select 1")
    return HttpResponse("ok")
